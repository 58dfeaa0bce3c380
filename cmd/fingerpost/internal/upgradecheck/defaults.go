package upgradecheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// safeDefaults is the annotation of the agents that already have the defaults that [Defaults] is about. Without this
// mark, one tenant's mistake could stop every later upgrade.
const safeDefaults = "upgrade.fingerpost.dev/safe-defaults"

// Settings describe the new agents.
type Settings struct {
	ListsExporters   bool // their flags say which namespaces may export
	EnforcesPolicies bool // they support mTLS; otherwise the check may not read policies
	LacksMemoryLimit bool // neither their container nor GOMEMLIMIT limits their memory
}

// Defaults returns an error if a default that differs from v0.7.0 can stop traffic that works today, after it has
// printed the step for each.
func Defaults(ctx context.Context, api *kubeclient.Client, namespace string, settings Settings, out io.Writer) error {
	var steps []string
	err := retryRead(ctx, func() error {
		isAffected := false
		err := api.EachAgentPod(ctx, namespace, func(p *corev1.Pod) {
			isAffected = isAffected || p.Annotations[safeDefaults] == ""
		})
		if err != nil || !isAffected {
			return err
		}
		u, err := readUsage(ctx, api)
		if err != nil {
			return err
		}
		steps = u.steps(settings)
		if !settings.EnforcesPolicies {
			return nil
		}
		ofPolicies, err := policySteps(ctx, api)
		steps = append(steps, ofPolicies...)
		return err
	})
	if err != nil {
		return fmt.Errorf("nothing was changed: cannot check the effect of the new defaults: %w. "+
			"Try again, or skip this check with --no-hooks", err)
	}
	if len(steps) == 0 {
		return nil
	}
	fmt.Fprintln(out, strings.Join(steps, "\n"))
	return errors.New("nothing was changed: new defaults can stop traffic. Follow the steps above, and upgrade again")
}

// usage has the objects whose traffic the new defaults affect.
type usage struct {
	exporters     map[string]bool // namespaces
	partlyLimited map[string]bool // workloads whose rate limits have valid and invalid entries
	hasProxyless  bool
	services      map[nodecache.Name]*nodecache.KubeService
	routes        []*nodecache.Route
}

func readUsage(ctx context.Context, api *kubeclient.Client) (*usage, error) {
	u := &usage{
		exporters:     map[string]bool{},
		partlyLimited: map[string]bool{},
		services:      map[nodecache.Name]*nodecache.KubeService{},
	}
	err := kubeclient.EachMetadata(ctx, api, "/api/v1/pods", func(p *metav1.PartialObjectMetadata) { u.addPod(&p.ObjectMeta) })
	if err != nil {
		return nil, err
	}
	if err := kubeclient.Each(ctx, api, "/api/v1/services", "", u.addService); err != nil {
		return nil, err
	}
	for _, kind := range []string{gateway.HTTPRoute, gateway.GRPCRoute} {
		err := kubeclient.Each(ctx, api, "/apis/"+gateway.Group+"/v1/"+gateway.Resource(kind), "", func(data *json.RawMessage) {
			if o, err := gateway.Decode(kind, *data); err == nil && o.Route != nil {
				u.routes = append(u.routes, o.Route)
			}
		})
		if err != nil && kubeclient.Code(err) != http.StatusNotFound { // the Gateway API is optional
			return nil, err
		}
	}
	return u, nil
}

func (u *usage) addPod(m *metav1.ObjectMeta) {
	u.addExport(m)
	if m.Labels[injection.Label] == injection.GRPC {
		u.hasProxyless = true
	}
	if annotations.HasRateLimits(m.Annotations) && annotations.HasInvalidRateLimit(m.Annotations) {
		u.partlyLimited[dependents.WorkloadName(&corev1.Pod{ObjectMeta: *m})] = true
	}
}

func (u *usage) addService(s *corev1.Service) {
	u.addExport(&s.ObjectMeta)
	u.services[nodecache.Name{Namespace: s.Namespace, Name: s.Name}] = kube.ConvertService(s)
}

func (u *usage) addExport(m *metav1.ObjectMeta) {
	if strings.TrimSpace(m.Annotations[annotations.Export]) != "" {
		u.exporters[m.Namespace] = true
	}
}

// steps returns a line for each change that needs the operator.
func (u *usage) steps(settings Settings) (steps []string) {
	if len(u.exporters) > 0 && !settings.ListsExporters {
		steps = append(steps, fmt.Sprintf("Only listed namespaces can now export services. "+
			"To keep the current exports, add `--set-literal agent.env.FINGERPOST_EXPORT_FROM=%s`. "+
			"Omit the namespaces that must not receive other tenants' calls and credentials.",
			strings.Join(slices.Sorted(maps.Keys(u.exporters)), ",")))
	}
	if settings.LacksMemoryLimit {
		steps = append(steps, "Agents without a memory limit now have the budgets for 1 GiB instead of those for their node's memory, "+
			"and refuse the routes and policies beyond them. Choose their size, as in `--set agent.resources.limits.memory=4Gi`. "+
			"To keep the container unlimited, set agent.env.GOMEMLIMIT instead.")
	}
	if len(u.partlyLimited) > 0 {
		steps = append(steps, fmt.Sprintf("Valid rate limits now apply even if another entry is invalid. "+
			"Correct or remove the annotation %s of %s; `kubectl fingerpost check` names the entries.",
			annotations.RateLimits, format.Abbreviate(slices.Sorted(maps.Keys(u.partlyLimited)))))
	}
	if names := u.findRoutes(u.startsToApply); len(names) > 0 {
		steps = append(steps, fmt.Sprintf("A route without a port now applies to a Service's only port, whatever its name. "+
			"Add the port to the parentRefs of %s, or delete the route if it must not apply.", format.Abbreviate(names)))
	}
	if names := u.findRoutes(changesRequests); len(names) > 0 && u.hasProxyless {
		steps = append(steps, fmt.Sprintf("Calls of proxyless clients now fail if their rule changes the request's headers or hostname. "+
			"Remove those filters from %s, or give the clients a sidecar. "+
			"If no proxyless client calls these Services, complete the other steps and pass --no-hooks.", format.Abbreviate(names)))
	}
	return steps
}

// findRoutes returns the sorted names of the routes for which is returns true.
func (u *usage) findRoutes(is func(*nodecache.Route) bool) (names []string) {
	for _, r := range u.routes {
		if slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService) && is(r) {
			names = append(names, r.Kind.String()+" "+r.Key().String())
		}
	}
	slices.Sort(names)
	return names
}

// startsToApply reports whether a route's only link to a port is that its Service has no other.
func (u *usage) startsToApply(r *nodecache.Route) bool {
	return slices.ContainsFunc(r.Parents, func(p nodecache.RouteParent) bool {
		s := u.services[p.Name]
		if !p.IsService() || p.Port != 0 || p.Section != "" || s == nil || s.Headless || len(s.Ports) != 1 {
			return false
		}
		port := s.Ports[0]
		return port.AppProtocol == "" && !port.IsGRPC() && !port.IsHTTP()
	})
}

// changesRequests reports whether a route has a filter that proxyless clients used to skip.
func changesRequests(r *nodecache.Route) bool {
	var filters []nodecache.RouteFilter
	for _, rule := range r.Rules {
		filters = append(filters, rule.Filters...)
		for _, b := range rule.Backends {
			filters = append(filters, b.Filters...)
		}
	}
	return slices.ContainsFunc(filters, func(f nodecache.RouteFilter) bool {
		return f.Type == nodecache.FilterRequestHeaders || f.Type == nodecache.FilterRewrite && f.PathOp == nodecache.PathKeep
	})
}
