package resources

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// backendEndpointBytes is the agent's memory for one endpoint of a [backend].
const backendEndpointBytes = 160

// backend is the cluster of a [clustername.Backend].
type backend struct {
	cluster endpoints.Cluster
	policy  *nodecache.Policy // of the workloads behind the Service, before a route overrides their retries
	// shared has the resources for sidecars without mTLS and adjustments, whose bytes all namespaces share. settings is
	// from their plan.
	shared   []*xds.Resource
	settings endpoints.Settings
	use      backendUse
	// isReduced is set if the namespace of use has no room for all endpoints.
	isReduced bool
}

// backendUse records whether any rule that references a backend has its own retries, or sends it transcoded calls.
type backendUse struct {
	namespace           string // of one of those rules
	retries, transcodes bool
	isGranted           bool // see [nodecache.RouteBackend.Granted]
}

// backendUses has the uses of one Service's backends.
type backendUses map[clustername.Backend]backendUse

// with combines two uses. All routes share a backend's cluster, so the routes of other namespaces shape it only if its
// own namespace has none.
func (u backendUse) with(other backendUse) backendUse {
	switch {
	case u.isGranted && !other.isGranted:
		return u
	case other.isGranted && !u.isGranted:
		return other
	}
	return backendUse{
		namespace:  max(u.namespace, other.namespace),
		retries:    u.retries || other.retries,
		transcodes: u.transcodes || other.transcodes,
		isGranted:  u.isGranted,
	}
}

// uses combines the uses by all routes, whether or not a table holds them, so that a backend does not change when other
// rules are loaded.
func (s *routedService) uses() backendUses {
	all := backendUses{}
	for _, uses := range s.usedBy {
		for b, use := range uses {
			all[b] = all[b].with(use)
		}
	}
	return all
}

// reloadBackends updates what derives from a Service's endpoints and from the routes that reference it.
func (r *routeUpdate) reloadBackends(s *routedService) {
	uses := s.uses()
	for b := range s.descriptors {
		if _, ok := uses[b]; !ok {
			delete(s.descriptors, b)
			r.dropsDescriptors = true
		}
	}
	r.c.compileBackends(r.Resolver, s, uses, true)
}

// compileBackends compiles the backends of a Service that tables reference. It keeps those that are already compiled,
// unless again is set. c.mu must be held.
func (c *Compiler) compileBackends(r *endpoints.Resolver, s *routedService, uses backendUses, again bool) {
	for _, b := range sortedKeys(s.references, clustername.Backend.Compare) {
		port, isCallable := endpoints.PortOf(s.service, b.Port)
		use, isUsed := uses[b]
		if !isCallable {
			c.setBackend(s, b, nil)
			continue
		}
		if s.backends[b] != nil && !again {
			continue
		}
		old := cmp.Or(s.backends[b], &backend{})
		if !isUsed { // the tables that still reference it are about to change
			use = old.use
		}
		view := cmp.Or(r.Service(s.name), &nodecache.ServiceView{KubeService: s.service}) // its deletion may be postponed
		policy, t := r.ServicePolicy(s.name, old.policy).WithWaitForReady(0), r.ResolveBackend(view, b.Port)
		c.keepBackend(r, s, b, &t)
		compiled := &backend{
			cluster:  endpoints.Cluster{Ref: b.Ref(), Policy: policy, Endpoints: t.Endpoints(b.GRPC)},
			policy:   policy,
			settings: old.settings,
			use:      use,
		}
		compiled.cluster.AnyProtocol, compiled.cluster.MostlyHTTP2 = t.Candidates.BackendProtocol(b, port, use.transcodes)
		compiled.cluster.IsHeadless = view.BalancesPods && b.Mirror == ""
		compiled.cluster.IsUnready, compiled.cluster.Refusal = t.IsUnready, t.Refusal
		if b.Mirror == "" {
			compiled.cluster.ClusterIP = t.VirtualAddrs()
			compiled.cluster.HasSessions = c.hasSessions(s)
		}
		if use.retries {
			compiled.cluster.Policy = envoy.WithoutRetries(policy)
		}
		c.limitEndpoints(compiled, old)
		if c.renderBackend(compiled) {
			c.setBackend(s, b, compiled)
		}
	}
}

// hasSessions reports whether a route that references a Service has session persistence. c.mu must be held.
func (c *Compiler) hasSessions(s *routedService) bool {
	hasSession := func(rule nodecache.RouteRule) bool { return rule.Session != nil }
	for parent := range s.usedBy {
		for _, route := range c.routed[parent].routes {
			if slices.ContainsFunc(route.Rules, hasSession) {
				return true
			}
		}
	}
	return false
}

func (b *backend) endpointBytes() int { return backendEndpointBytes * len(b.cluster.Endpoints) }

// limitEndpoints reduces the endpoints of a backend that replaces old to the room that its namespace has. Its routes thus
// stay in effect however many pods it has. c.mu must be held.
func (c *Compiler) limitEndpoints(b, old *backend) {
	room := c.scale.Of(budget.RouteEndpoints) - c.backendBytes[b.use.namespace]
	if old.use.namespace == b.use.namespace {
		room += old.endpointBytes()
	}
	all := b.cluster.Endpoints
	b.cluster.Endpoints = endpoints.Reduce(all, max(room/backendEndpointBytes, budget.MinEndpoints), c.options.Here)
	b.isReduced = len(b.cluster.Endpoints) < len(all)
}

// setBackend replaces a compiled backend, or removes it if compiled is nil. c.mu must be held.
func (c *Compiler) setBackend(s *routedService, name clustername.Backend, compiled *backend) {
	if compiled == nil {
		c.releaseKeptBackend(name)
	}
	if old := s.backends[name]; old != nil {
		c.backendBytes.Add(old.use.namespace, -old.endpointBytes())
		delete(s.backends, name)
	}
	if compiled != nil {
		c.backendBytes.Add(compiled.use.namespace, compiled.endpointBytes())
		put(&s.backends, name, compiled)
	}
}

// renderBackend replaces a backend's shared resources, and reports whether they are valid. c.mu must be held.
func (c *Compiler) renderBackend(b *backend) bool {
	plan := c.plan(c.unsteeredPlanner(), &b.cluster, plainSidecar)
	plan.KeepStreamLimit(b.settings)
	shared := []*xds.Resource{
		c.newResource(xds.ID{Type: xds.Cluster, Name: plan.Ref.Name}, envoy.Cluster(&plan, plainSidecar)),
		c.newResource(xds.ID{Type: xds.Endpoint, Name: plan.Ref.Name}, envoy.Assignment(&plan)),
	}
	if slices.Contains(shared, nil) {
		return false
	}
	b.shared, b.settings = shared, plan.Settings
	return true
}

// publishBackend publishes a backend to a namespace's clients, or removes it if it no longer exists. c.mu must be held.
func (c *Compiler) publishBackend(namespace string, name clustername.Backend) {
	scope, s := c.tables[namespace].scope(namespace, name), c.routed[name.Service]
	if s == nil || s.backends[name] == nil {
		c.removeCluster(name.String(), scope)
		return
	}
	b := s.backends[name]
	if c.planner(namespace).Steering.Affects(&b.cluster) {
		c.publishCluster(namespace, scope, &b.cluster, plainSidecar)
		return
	}
	for _, r := range b.shared {
		scoped := *r
		scoped.Scope = scope
		c.publishResource(&scoped)
	}
	c.steering[namespace].recordBias(b.cluster.Ref.Name, scope, DefaultBias)
	c.recordSettings(xds.ID{Type: xds.Cluster, Name: b.cluster.Ref.Name, Scope: scope}, b.settings)
	c.publishVariants(namespace, scope, &b.cluster)
}
