// Package budgetcheck finds the objects that exceed the budgets of their namespace, and the routes that do not apply, for
// fingerpost check. It reads them with the agent's own code, so the result also holds before an upgrade to this release.
package budgetcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const about = "namespace budgets"

// checker holds a cluster's objects as an agent would.
type checker struct {
	api    *kubeclient.Client
	dir    *nodecache.Directory
	store  *kube.Store
	routes []routeStatus
	err    error // the first failure to read objects

	hasPods map[string]bool // the namespaces whose pods have been read
}

// Cluster adds a finding for each exceeded budget and faulty route to r.
// agents is the namespace of the agents. Services that only
// reflection would reveal are not counted.
func Cluster(ctx context.Context, r *preflight.Report, config *rest.Config, agents string) error {
	api, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer api.Close()
	var set appsv1.DaemonSet
	err = api.Get(ctx, "/apis/apps/v1/namespaces/"+agents+"/daemonsets/fingerpost", &set) // other checks report errors
	isInstalled := kubeclient.Code(err) != http.StatusNotFound
	c := &checker{api: api, hasPods: map[string]bool{}}
	c.dir = nodecache.New(nodecache.Options{BudgetFactor: factorOf(&set), MemoryLimit: memoryOf(&set)})
	c.store = kube.NewStore(c.dir, nil)
	c.readServices(ctx)
	c.readDeclaringPods(ctx)
	for _, kind := range []string{gateway.HTTPRoute, gateway.GRPCRoute} {
		c.readRoutes(ctx, kind)
	}
	c.readPolicies(ctx)
	c.reportBudgets(r)
	c.reportRoutes(ctx, r, isInstalled)
	return nil
}

// factorOf returns the budget factor of the installed agents, or the default.
func factorOf(set *appsv1.DaemonSet) int {
	value := ""
	for _, c := range set.Spec.Template.Spec.Containers {
		for _, v := range c.Env {
			if v.Name == "FINGERPOST_"+strings.ToUpper(strings.ReplaceAll(budget.Flag, "-", "_")) {
				value = v.Value
			}
		}
		for i, arg := range c.Args {
			if rest, ok := strings.CutPrefix(arg, "--"+budget.Flag+"="); ok {
				value = rest
			} else if i > 0 && c.Args[i-1] == "--"+budget.Flag {
				value = arg
			}
		}
	}
	factor, _ := strconv.Atoi(value)
	return factor
}

// memoryOf returns the memory limit of the installed agents, or else the chart's.
func memoryOf(set *appsv1.DaemonSet) int64 {
	for _, c := range set.Spec.Template.Spec.Containers {
		if limit := c.Resources.Limits.Memory(); c.Name == "agent" && !limit.IsZero() {
			return limit.Value()
		}
	}
	return budget.DefaultMemory
}

// each is [kubeclient.Each] for a resource that may not be installed.
func each[T any](ctx context.Context, c *checker, path string, f func(*T)) {
	if err := kubeclient.Each(ctx, c.api, path, "", f); kubeclient.Code(err) != http.StatusNotFound {
		c.err = cmp.Or(c.err, err)
	}
}

func (c *checker) readServices(ctx context.Context) {
	each(ctx, c, "/api/v1/services", func(s *corev1.Service) { c.store.UpsertService(kube.ConvertService(s)) })
	each(ctx, c, "/apis/discovery.k8s.io/v1/endpointslices", func(s *discoveryv1.EndpointSlice) {
		c.store.UpsertSlice(kube.ConvertSlice(s))
	})
}

// readDeclaringPods reads the pods of the namespaces in which a pod declares gRPC services.
func (c *checker) readDeclaringPods(ctx context.Context) {
	declares := map[string]bool{}
	c.err = cmp.Or(c.err, kubeclient.EachMetadata(ctx, c.api, "/api/v1/pods", func(p *metav1.PartialObjectMetadata) {
		if p.Annotations[annotations.Services] != "" {
			declares[p.Namespace] = true
		}
	}))
	for namespace := range declares {
		c.readPods(ctx, namespace)
	}
}

// readPods reads the pods of a namespace, once.
func (c *checker) readPods(ctx context.Context, namespace string) {
	if c.hasPods[namespace] {
		return
	}
	c.hasPods[namespace] = true
	each(ctx, c, "/api/v1/namespaces/"+namespace+"/pods", func(p *corev1.Pod) { c.store.Upsert(kube.Convert(p)) })
}

func (c *checker) readRoutes(ctx context.Context, kind string) {
	stored, routes := c.newStorage(gateway.Resource(kind)), map[nodecache.Name]*gateway.Object{}
	each(ctx, c, "/apis/"+gateway.Group+"/v1/"+gateway.Resource(kind), func(data *json.RawMessage) {
		if o, err := gateway.Decode(kind, *data); err == nil && o.Route != nil {
			routes[o.Name] = o
			c.routes = append(c.routes, decodeStatus(o.UID, *data))
			stored.Set(o.Name, o.Route.StorageCharge())
		}
	})
	for name, o := range routes {
		if stored.Refuses(name) {
			o.Route = o.Route.Refuse(stored.Exceeded(name.Namespace))
		}
		c.store.Routes().Upsert(o)
	}
}

func (c *checker) readPolicies(ctx context.Context) {
	stored := c.newStorage(authz.Resource)
	each(ctx, c, "/apis/"+authz.APIVersion+"/"+authz.Resource, func(data *json.RawMessage) {
		if p, err := authz.Decode(*data); err == nil {
			stored.Set(p.Key(), p.StorageCharge())
		}
	})
}

func (c *checker) newStorage(resource string) *budget.Ledger[nodecache.Name] {
	return budget.NewLedger[nodecache.Name](c.dir.Budget(), budget.Stored(resource), nil)
}

// reportBudgets adds the objects that an agent on a new node would refuse.
func (c *checker) reportBudgets(r *preflight.Report) {
	problems := diagnosis.OfLimits(c.dir.Limits())
	for _, p := range problems {
		r.AddProblem(about, p)
	}
	switch {
	case c.err != nil:
		r.Findings = append(r.Findings, preflight.Finding{
			About: about, State: preflight.Unknown, Found: format.OneLine(c.err),
			Means: "objects that exceed a budget may be missing from this report",
		})
	case len(problems) == 0:
		r.Findings = append(r.Findings, preflight.Finding{About: about, State: preflight.Good, Found: "no object exceeds a budget"})
	}
}
