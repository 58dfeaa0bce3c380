package resources

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// A proxyless gRPC client requests a listener named after the target that it dials. A Service has too many possible
// names to publish in advance, so listeners and their clusters are created on request:
//
//	xds:///users.prod:50051 ──▶ Listener users.prod:50051
//	                              /pkg.Service/ ──▶ Cluster backend/prod/users/50051/pkg.Service
//	                              /             ──▶ Cluster backend/prod/users/50051
//
// Gateway API routes attached to the port replace these two routes.
//
// A name without a Service gets a placeholder: a listener whose cluster has no endpoints. Without it, gRPC would wait
// 15s (gRFC A27, resource timeout), and would ignore the removal of a listener that it already has (gRFC A53,
// ignore_resource_deletion). With the placeholder, calls fail immediately unless they use wait-for-ready. A call keeps
// the cluster that it was routed to, so the placeholder uses the cluster name that the Service would have.
//
// A cluster exists for as long as a client subscribes to it, even without endpoints. C-core releases a cluster only
// after accepting the new listener, and treats the removal of a subscribed cluster as an error.

// proxylessID identifies a listener or cluster requested by a namespace's proxyless clients.
type proxylessID struct {
	namespace string
	t         xds.Type
	name      string
}

// proxylessName is the published state of a [proxylessID].
type proxylessName struct {
	dependent
	proxylessID
	clients       int
	kept          *keptPods            // of a backend's cluster
	keptEndpoints []endpoints.Endpoint // the cluster's pods, if it has only kept ones

	// The remaining fields are for listeners only.
	backend    clustername.Backend // the Service that the name resolves to, or zero
	routed     []string            // gRPC services that have their own routes
	wasService bool                // the name resolved to a Service before
	routes     stagedRoutes
	clusters   []string // that the published routes name
}

// IsProxylessName reports whether a proxyless client may request the name.
func IsProxylessName(t xds.Type, name string) bool {
	switch {
	case name == "" || !utf8.ValidString(name):
		return false
	case t == xds.Listener:
		return len(name) <= clustername.MaxAuthority && !envoy.IsListenerName(name)
	case t == xds.Cluster:
		kind := clustername.Parse(name).Kind
		return kind == clustername.RouteBackend || kind == clustername.NoEndpoints
	}
	return false
}

// AddProxylessNames compiles the named resources for a proxyless client in the namespace. The resources are
// reference-counted. Names must be unique and satisfy [IsProxylessName].
func (c *Compiler) AddProxylessNames(dir Services, namespace string, t xds.Type, names []string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.resolver(dir)
	for _, name := range names {
		id := proxylessID{namespace, t, name}
		p := c.proxyless[id]
		if p == nil {
			p = &proxylessName{proxylessID: id}
			p.key, p.compile = namespace+" "+name, func(r *endpoints.Resolver) { c.compileProxylessListener(r, p) }
			if t == xds.Cluster {
				ref := clustername.Parse(name)
				p.compile = func(r *endpoints.Resolver) { c.compileProxylessCluster(r, p, ref) }
			}
			c.proxyless[id] = p
			c.requestedUsage.add(namespace, nameBytes(name))
			p.compile(r)
		}
		p.clients++
	}
	return c.takeUpdate()
}

// RemoveProxylessNames releases names added by [Compiler.AddProxylessNames].
func (c *Compiler) RemoveProxylessNames(namespace string, t xds.Type, names []string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		p := c.proxyless[proxylessID{namespace, t, name}]
		if p == nil {
			continue
		}
		if p.clients--; p.clients == 0 {
			c.dependents.remove(&p.dependent)
			if p.kept != nil {
				c.keptPods.release(p.kept)
			}
			if t == xds.Cluster {
				c.removeCluster(p.name, xds.ProxylessScope(namespace))
			} else {
				c.publishListener(p)
			}
			delete(c.proxyless, p.proxylessID)
			c.requestedUsage.add(namespace, -nameBytes(name))
		}
	}
	return c.takeUpdate()
}

// MarkSynced records that the directory has completed its initial sync. No placeholders are published before that.
func (c *Compiler) MarkSynced() xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.synced = true
	for _, p := range c.proxyless {
		c.publishPlaceholder(p)
	}
	return c.takeUpdate()
}

// mayNameService reports whether a listener name can refer to a Service. A name with uppercase letters and no port is a
// gRPC service name.
func mayNameService(name string) bool {
	_, port := endpoints.SplitAuthority(name)
	return port != "" || name == strings.ToLower(name)
}

// compileProxylessListener resolves a listener's name and publishes the listener. c.mu must be held.
func (c *Compiler) compileProxylessListener(r *endpoints.Resolver, p *proxylessName) {
	t := endpoints.Target{Reason: "the name can only refer to a gRPC service"}
	if mayNameService(p.name) {
		t = r.Resolve(p.namespace, p.name, "")
	}
	if c.postponeRequested(xds.ProxylessScope(p.namespace)) {
		return
	}
	attached := c.attachedRoutes(r, p.namespace, &t)
	c.dependents.set(&p.dependent, t.Subjects)
	if attached == nil && t.Reason != "" && c.outlivesService(r, p) {
		return
	}
	if attached == nil && (t.Reason != "" || t.OnePod) {
		p.backend, p.routed = clustername.Backend{}, nil
		p.routes.current, p.routes.next = nil, nil
		c.publishPlaceholder(p)
		return
	}
	backend, services := clustername.Backend{Service: t.Service, Port: t.Port}, t.Candidates.Services()
	if p.backend == backend {
		for _, service := range p.routed {
			if !slices.Contains(services, service) && !t.Candidates.NoneServes(service) {
				services = append(services, service)
			}
		}
		slices.Sort(services)
	} else {
		p.routes.current = nil // the previous Service is gone, so calls gain nothing from keeping its routes
	}
	p.wasService, p.backend, p.routed = true, backend, services
	if attached != nil {
		c.publishRoutes(p, attached)
		return
	}
	routes := make([]*routev3.Route, 0, len(services)+1)
	for _, service := range services {
		routes = append(routes, envoy.APIRoute("/"+service+"/", backend.For(service).String()))
	}
	routes = append(routes, envoy.APIRoute("/", backend.String()))
	for _, route := range routes {
		envoy.SetAPIPolicies(route, func(cluster string) *nodecache.Policy {
			return c.proxylessPolicy(r, p.namespace, clustername.Parse(cluster))
		})
	}
	c.publishRoutes(p, routes)
}

// proxylessPolicy returns the traffic policy of a cluster that a namespace's proxyless clients request, or nil. c.mu
// must be held.
func (c *Compiler) proxylessPolicy(r *endpoints.Resolver, namespace string, ref clustername.Ref) *nodecache.Policy {
	if ref.Kind != clustername.RouteBackend {
		return nil
	}
	current := c.policyOf(ref.Name, xds.ProxylessScope(namespace))
	if r.Service(ref.Service) == nil {
		return current // open channels keep their affinity
	}
	return r.ServicePolicy(ref.Service, current).WithWaitForReady(0)
}

// attachedRoutes translates the Gateway API routes attached to the target's port, or returns nil if there are none. It
// adds the backend Services to the target's subjects. c.mu must be held.
func (c *Compiler) attachedRoutes(r *endpoints.Resolver, namespace string, t *endpoints.Target) (routes []*routev3.Route) {
	service, attached := c.routes.Service(t.Service)
	if service == nil || t.OnePod {
		return nil
	}
	t.Port = cmp.Or(t.Port, endpoints.DefaultPort(service))
	i := slices.IndexFunc(service.Ports, func(p nodecache.ServicePort) bool { return p.Port == t.Port })
	if i < 0 {
		return nil
	}
	table := routetable.New(namespace, t.Service, service.Ports[i], attached)
	if len(table.Entries) == 0 {
		return nil
	}
	// A Service that does not exist yet gets a cluster without endpoints. Wait-for-ready calls keep that cluster and
	// proceed once the Service appears.
	mayBeCalled := func(name nodecache.Name, port uint16) bool {
		if subject := (endpoints.Subject{Service: name}); !slices.Contains(t.Subjects, subject) {
			t.Subjects = append(t.Subjects, subject)
		}
		v := r.Service(name)
		return clustername.IsDNSLabel(name.Namespace) && clustername.IsDNSLabel(name.Name) && port > 0 && (v == nil || endpoints.Callable(v.KubeService, port))
	}
	policyOf := func(cluster string) *nodecache.Policy {
		return c.proxylessPolicy(r, namespace, clustername.Parse(cluster))
	}
	var standby []*routev3.Route
	for _, e := range table.Entries {
		for _, route := range envoy.APIRoutes(e, envoy.Shares(e, mayBeCalled), policyOf) {
			standby = append(standby, envoy.StandbyRoutes(envoy.UnweightedClusters(e, mayBeCalled))...)
			if routes = append(routes, route); envoy.TakesAllCalls(route) {
				return append(routes, standby...)
			}
		}
	}
	// The text is part of a listener and a cluster name, so it must not change.
	routes = append(routes, envoy.UnservedRoute(fmt.Sprintf("no %s of %s/%d takes the call", table.Kind, t.Service, t.Port)))
	return append(routes, standby...)
}

// UnsupportedByGRPC lists the features of a route rule that proxyless gRPC clients do not support. fails is set if the
// rule's calls fail as a result.
func UnsupportedByGRPC(rule *nodecache.RouteRule) (gaps []string, fails bool) {
	return envoy.APIGaps(rule)
}

// IsHiddenFromGRPC reports whether the routes of proxyless gRPC clients never match the named header.
func IsHiddenFromGRPC(header string) bool { return envoy.IsHiddenFromAPIRoutes(header) }

// compileProxylessCluster publishes a backend's cluster. A cluster without a gRPC service contains all ready endpoints
// of the port. c.mu must be held.
func (c *Compiler) compileProxylessCluster(r *endpoints.Resolver, p *proxylessName, ref clustername.Ref) {
	var t endpoints.Target
	if ref.Kind == clustername.RouteBackend {
		t = r.ResolvePort(ref.Service, ref.Port)
		c.keepOpenChannels(r, p, ref, &t)
	}
	c.dependents.set(&p.dependent, t.Subjects)
	cluster := endpoints.Cluster{
		Ref:       ref,
		Policy:    c.proxylessPolicy(r, p.namespace, ref),
		Endpoints: t.ProxylessEndpoints(ref.GRPC),
	}
	c.publishCluster(p.namespace, xds.ProxylessScope(p.namespace), &cluster, proxylessClient)
}

// publishPlaceholder publishes the placeholder for a listener name that resolves to no Service, unless a gRPC service
// has that name. The current listener is kept until discovery can tell. c.mu must be held.
func (c *Compiler) publishPlaceholder(p *proxylessName) {
	if p.t != xds.Listener || p.backend != (clustername.Backend{}) {
		return
	}
	if c.published[xds.ID{Type: xds.Listener, Name: p.name, Scope: xds.APIScope(p.namespace)}] != nil {
		p.wasService = false
		c.publishListener(p)
		return
	}
	ns := c.namespaces[p.namespace]
	isAbsent := ns == nil || ns.published == xds.Complete || !clustername.IsServiceName(p.name)
	if !c.synced || !p.wasService && !isAbsent {
		return
	}
	if mayNameService(p.name) {
		if service, port, ok := endpoints.PossibleService(c.options.ClusterDomain, p.namespace, p.name); ok {
			c.publishListener(p, envoy.APIRoute("/", clustername.Backend{Service: service, Port: port}.String()))
			return
		}
	}
	if !endpoints.HasCluster(p.name) {
		c.publishListener(p, envoy.APIRoute("/", clustername.ForNoEndpoints(p.name).Name))
		return
	}
	ref := clustername.ForService(p.namespace, p.name)
	c.publishListener(p, envoy.APIRoute("/"+p.name+"/", ref.Name))
	c.publishCluster(p.namespace, xds.ProxylessScope(p.namespace), &endpoints.Cluster{Ref: ref}, proxylessClient)
}

// refreshProxylessName updates the placeholder after a gRPC service is added or removed. c.mu must be held.
func (c *Compiler) refreshProxylessName(id serviceID) {
	if p := c.proxyless[proxylessID{id.namespace, xds.Listener, id.name}]; p != nil {
		c.publishPlaceholder(p)
	}
}

// publishPlaceholders publishes the missing placeholders of a namespace. c.mu must be held.
func (c *Compiler) publishPlaceholders(namespace string) {
	for _, id := range sortedKeys(c.proxyless, func(a, b proxylessID) int { return cmp.Compare(a.name, b.name) }) {
		if id.namespace == namespace {
			c.publishPlaceholder(c.proxyless[id])
		}
	}
}

// publishListener publishes a listener with the given routes, or removes it if there are none. It also removes the
// cluster of a gRPC service's placeholder once no route uses it. c.mu must be held.
func (c *Compiler) publishListener(p *proxylessName, routes ...*routev3.Route) {
	scope, own := xds.ProxylessScope(p.namespace), clustername.ForService(p.namespace, p.name).Name
	if endpoints.HasCluster(p.name) && (len(routes) == 0 || routes[0].GetRoute().GetCluster() != own) {
		c.removeCluster(own, scope)
	}
	p.clusters = envoy.APIClusters(routes...)
	if len(routes) == 0 {
		c.remove(xds.Listener, p.name, scope)
	} else {
		c.publish(xds.Listener, p.name, scope, envoy.APIListener(p.name, routes))
	}
}
