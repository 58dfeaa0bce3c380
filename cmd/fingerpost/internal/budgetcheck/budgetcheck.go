// Package budgetcheck finds the objects that exceed the budgets of their namespace, and the routes that do not apply, for
// fingerpost check. It reads them with the agent's own code, so the result also holds before an upgrade to this release.
package budgetcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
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
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/nodecache"
)

const about = "namespace budgets"

// checker holds a cluster's objects as an agent would.
type checker struct {
	api    *kubeclient.Client
	factor budget.Factor
	dir    *nodecache.Directory
	store  *kube.Store
	// refused has the objects that exceed a budget, by the message that names their namespace and the budget.
	refused map[string][]string
	routes  []routeStatus
	err     error // the first failure to read objects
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
	c := &checker{api: api, factor: factorOf(&set), refused: map[string][]string{}}
	c.dir = nodecache.New(nodecache.Options{BudgetFactor: int(c.factor)})
	c.store = kube.NewStore(c.dir, nil)
	c.readServices(ctx)
	c.readDeclaringPods(ctx)
	for _, kind := range []string{gateway.HTTPRoute, gateway.GRPCRoute} {
		c.readRoutes(ctx, kind)
	}
	c.readPolicies(ctx)
	c.addVerdictsOfDirectory()
	r.Findings = append(r.Findings, c.findings()...)
	c.reportRoutes(ctx, r, isInstalled)
	return nil
}

// factorOf returns the budget factor of the installed agents, or the default.
func factorOf(set *appsv1.DaemonSet) budget.Factor {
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
	return budget.Factor(factor)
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
		each(ctx, c, "/api/v1/namespaces/"+namespace+"/pods", func(p *corev1.Pod) { c.store.Upsert(kube.Convert(p)) })
	}
}

func (c *checker) readRoutes(ctx context.Context, kind string) {
	stored, routes := c.newStorage(), map[nodecache.Name]*gateway.Object{}
	each(ctx, c, "/apis/"+gateway.Group+"/v1/"+gateway.Resource(kind), func(data *json.RawMessage) {
		if o, err := gateway.Decode(kind, *data); err == nil && o.Route != nil {
			routes[o.Name] = o
			c.routes = append(c.routes, decodeStatus(o.UID, *data))
			stored.Set(o.Name, o.Route.StorageCharge())
		}
	})
	for name, o := range routes {
		if stored.Refuses(name) {
			o.Route = o.Route.Refuse(budget.StorageExceeded(name.Namespace, gateway.Resource(kind), stored.Limit()))
		}
		c.store.Routes().Upsert(o)
	}
}

func (c *checker) readPolicies(ctx context.Context) {
	stored := c.newStorage()
	var names []nodecache.Name
	each(ctx, c, "/apis/"+authz.APIVersion+"/"+authz.Resource, func(data *json.RawMessage) {
		if p, err := authz.Decode(*data); err == nil {
			names = append(names, p.Key())
			stored.Set(p.Key(), p.StorageCharge())
		}
	})
	for _, name := range names {
		if stored.Refuses(name) {
			c.refuse(authz.Kind+" "+name.String(),
				"denies all calls: "+budget.StorageExceeded(name.Namespace, authz.Resource, stored.Limit()))
		}
	}
}

func (c *checker) newStorage() *budget.Ledger[nodecache.Name] {
	return budget.NewLedger[nodecache.Name](c.factor.Of(budget.MaxStored))
}

func (c *checker) refuse(object, message string) {
	c.refused[message] = append(c.refused[message], object)
}

func (c *checker) addVerdictsOfDirectory() {
	for _, r := range c.dir.Routes() {
		if r.Refused != "" && slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService) {
			c.refuse(r.Kind.String()+" "+r.Key().String(), "ignored: "+r.Refused)
		}
	}
	for _, o := range c.dir.Owners() {
		if o.Refused != "" {
			c.refuse(o.Workload.Kind+" "+o.Workload.Namespace+"/"+o.Workload.Name, o.Refused)
		}
	}
}

func (c *checker) findings() (all []preflight.Finding) {
	const shown = 3
	for _, message := range slices.Sorted(maps.Keys(c.refused)) {
		objects := slices.Compact(slices.Sorted(slices.Values(c.refused[message])))
		found := strings.Join(objects[:min(len(objects), shown)], ", ")
		if len(objects) > shown {
			found += fmt.Sprintf(" and %d more", len(objects)-shown)
		}
		all = append(all, preflight.Finding{
			About: about, State: preflight.Note, Severity: diagnosis.Warning, Found: found, Means: message,
		})
	}
	switch {
	case c.err != nil:
		all = append(all, preflight.Finding{
			About: about, State: preflight.Unknown, Found: format.OneLine(c.err),
			Means: "objects that exceed a budget may be missing from this report",
		})
	case all == nil:
		all = append(all, preflight.Finding{About: about, State: preflight.Good, Found: "no object exceeds a budget"})
	}
	return all
}
