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
	"github.com/fingerpost/fingerpost/xds/routes"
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
	use      routes.BackendUse
	// isReduced is set if the namespace of use has no room for all endpoints.
	isReduced bool
}

// compileBackends compiles the backends of a Service that tables reference. It keeps those that are already compiled,
// unless again is set. c.mu must be held.
func (c *Compiler) compileBackends(r *endpoints.Resolver, name nodecache.Name, again bool) {
	service, _ := c.routes.Service(name)
	referenced, uses := c.routes.Backends(name)
	for _, b := range referenced {
		port, isCallable := endpoints.PortOf(service, b.Port)
		use, isUsed := uses[b]
		if !isCallable {
			c.setBackend(b, nil)
			continue
		}
		if c.backends[name][b] != nil && !again {
			continue
		}
		old := cmp.Or(c.backends[name][b], &backend{})
		if !isUsed { // the tables that still reference it are about to change
			use = old.use
		}
		view := cmp.Or(r.Service(name), &nodecache.ServiceView{KubeService: service}) // its deletion may be postponed
		t := r.ResolveBackend(view, b.Port)
		c.keepBackend(r, service, b, &t)
		policy := r.ServicePolicy(name, cmp.Or(old.policy, t.KeptPolicy())).WithWaitForReady(0)
		compiled := &backend{
			cluster:  endpoints.Cluster{Ref: b.Ref(), Policy: policy, Endpoints: t.Endpoints(b.GRPC)},
			policy:   policy,
			settings: old.settings,
			use:      use,
		}
		compiled.cluster.AnyProtocol, compiled.cluster.MostlyHTTP2 = t.Candidates.BackendProtocol(b, port, use.Transcodes)
		compiled.cluster.IsHeadless = view.BalancesPods && b.Mirror == ""
		compiled.cluster.IsUnready = t.IsUnready
		compiled.cluster.Refusal = t.Refusal
		if b.Mirror == "" {
			compiled.cluster.ClusterIP = t.VirtualAddrs()
			compiled.cluster.HasSessions = c.routes.HasSessions(name)
		}
		if use.Retries {
			compiled.cluster.Policy = envoy.WithoutRetries(policy)
		}
		c.limitEndpoints(compiled, old)
		if c.renderBackend(compiled) {
			c.setBackend(b, compiled)
		}
	}
}

func (b *backend) endpointBytes() int { return backendEndpointBytes * len(b.cluster.Endpoints) }

// limitEndpoints reduces the endpoints of a backend that replaces old to the room that its namespace has. Its routes thus
// stay in effect however many pods it has. c.mu must be held.
func (c *Compiler) limitEndpoints(b, old *backend) {
	room := c.scale.Of(budget.RouteEndpoints) - c.backendBytes[b.use.Namespace]
	if old.use.Namespace == b.use.Namespace {
		room += old.endpointBytes()
	}
	all := b.cluster.Endpoints
	b.cluster.Endpoints = endpoints.Reduce(all, max(room/backendEndpointBytes, budget.MinEndpoints), c.options.Here)
	b.isReduced = len(b.cluster.Endpoints) < len(all)
}

// setBackend replaces a compiled backend, or removes it if compiled is nil. c.mu must be held.
func (c *Compiler) setBackend(name clustername.Backend, compiled *backend) {
	if compiled == nil {
		c.releaseKeptBackend(name)
	}
	ofService := c.backends[name.Service]
	if old := ofService[name]; old != nil {
		c.backendBytes.Add(old.use.Namespace, -old.endpointBytes())
		delete(ofService, name)
	}
	if compiled != nil {
		c.backendBytes.Add(compiled.use.Namespace, compiled.endpointBytes())
		put(&ofService, name, compiled)
	}
	c.backends[name.Service] = ofService
	if len(ofService) == 0 {
		delete(c.backends, name.Service)
	}
}

// onDemandBackendScope returns the scope of the backends that a namespace's on-demand tables do not reference. The name
// satisfies [xds.Scope.OnDemand], so only clients with all clusters receive them.
func onDemandBackendScope(namespace string) xds.Scope { return xds.DemandScope("backend/" + namespace) }

// backendScope returns the scope of a namespace's backend; see [routes.Index.HasBackend].
func backendScope(namespace string, isLoaded bool) xds.Scope {
	if isLoaded {
		return xds.BackendScope(namespace)
	}
	return onDemandBackendScope(namespace)
}

// replaceBackends publishes the change in the backends of a namespace's tables. c.mu must be held.
func (c *Compiler) replaceBackends(t *routes.Tables) {
	for _, b := range t.Removed {
		c.removeCluster(b.String(), backendScope(t.Namespace, b.IsLoaded))
		if referenced, _ := c.routes.Backends(b.Service); !slices.Contains(referenced, b.Backend) {
			c.setBackend(b.Backend, nil)
		}
	}
	for _, b := range t.Added {
		if c.backends[b.Service][b.Backend] == nil {
			c.compileBackends(c.resolver(c.dir), b.Service, false)
		}
		c.publishBackend(t.Namespace, b.Backend)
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

// publishBackend publishes a backend to a namespace whose tables reference it, or removes it if it no longer exists. c.mu
// must be held.
func (c *Compiler) publishBackend(namespace string, name clustername.Backend) {
	isLoaded, isReferenced := c.routes.HasBackend(namespace, name)
	if !isReferenced {
		return
	}
	scope, b := backendScope(namespace, isLoaded), c.backends[name.Service][name]
	if b == nil {
		c.removeCluster(name.String(), scope)
		return
	}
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
