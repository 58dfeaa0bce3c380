package resources

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// loopbackHost is the name of the virtual host for hedged calls that are addressed only by gRPC service name.
const loopbackHost = "loopback"

// updateHedging recomputes the hedging of a changed namespace's gRPC services, and rebuilds its route tables if the
// hedging changed. c.mu must be held.
func (c *Compiler) updateHedging(name string, ns *namespace) {
	var all map[string]endpoints.Hedging
	for service, s := range ns.services {
		if !endpoints.Hedges(s.policy) {
			continue
		}
		provider, _, _ := endpoints.FindProvider(service, c.ownersOf(serviceID{name, service}))
		if h := endpoints.ProviderHedging(service, provider, ns.hedging[service]); !h.IsZero() {
			if all == nil {
				all = map[string]endpoints.Hedging{}
			}
			all[service] = h
		}
	}
	changed := !maps.EqualFunc(all, ns.hedging, endpoints.Hedging.Equal)
	ns.hedging = all
	if changed {
		c.markStale(name, staleTables|isUrgent)
	}
}

// reloadHedging recomputes the hedging of a Service. It also tracks the Services that are named like a namespace with
// hedged Services, because their pods may have the same names; see [endpoints.MayNamePod].
func (r *routeUpdate) reloadHedging(name nodecache.Name) {
	old := cmp.Or(r.c.routed[name], &routedService{})
	if h := r.ServiceHedging(name, old.hedging); !h.Equal(old.hedging) {
		s := r.touch(name)
		s.hedging = h
		removeFromSet(r.c.hedged, name.Namespace, s)
		if !h.IsZero() {
			addToSet(r.c.hedged, name.Namespace, s)
		}
		r.invalidate(s)
		r.stale |= staleTables
		for _, other := range r.dir.ServiceNames() {
			if other.Name == name.Namespace {
				r.touch(other)
			}
		}
	}
	if r.c.hedged[name.Name] != nil {
		r.touch(name)
	}
}

// loadsHedging reports whether a namespace gets a Service's hedged routes only by calling it. They name its methods. The
// first call does not wait for them. c.mu must be held for reading or writing.
func (c *Compiler) loadsHedging(namespace string, service nodecache.Name) bool {
	s := c.routed[service]
	return s != nil && !s.hedging.IsZero() && service.Namespace != namespace && !c.preloadsAll()
}

// hedgedServices returns the Services whose hedged routes a namespace's tables must hold, oldest first. c.mu must be held for
// reading or writing.
func (c *Compiler) hedgedServices(namespace string, parents []*routedService) []*routedService {
	return slices.DeleteFunc(oldestFirst(membersOf(c.hedged)), func(s *routedService) bool {
		isCalled := c.loaded[namespace][s.name] != nil || slices.Contains(parents, s)
		return c.loadsHedging(namespace, s.name) && !isCalled && !c.needsAllRules(namespace)
	})
}

// unsharedAddrs returns the destinations whose calls use a cluster per gRPC service. Those of a hedged Service do so from the
// start, so that they need no other cluster once its routes have arrived. c.mu must be held for reading or writing.
func (c *Compiler) unsharedAddrs() []netip.AddrPort {
	addrs := c.splitAddrs()
	for _, s := range oldestFirst(membersOf(c.hedged)) {
		for _, port := range s.service.Ports {
			addrs = append(addrs, (&routedPort{service: s.service, port: port}).addrs()...)
		}
	}
	return addrs
}

// affectsHedging reports whether the hedged routes depend on a Service. c.mu must be held for
// reading or writing.
func (c *Compiler) affectsHedging(s *routedService) bool {
	return !s.hedging.IsZero() || s.service != nil && c.hedged[s.name.Name] != nil
}

// loopbackHosts returns the virtual host for hedged calls that are addressed only by gRPC service name, if there are
// any. c.mu must be held for reading or writing.
func (c *Compiler) loopbackHosts(q *tableQuota) []destination {
	ns := cmp.Or(c.namespaces[q.namespace], &namespace{})
	hedging := map[string]endpoints.Hedging{}
	var routes []*routev3.Route
	for _, service := range slices.Sorted(maps.Keys(ns.hedging)) {
		rs := envoy.HedgedRoutes(ns.hedging[service])
		w := ns.services[service].provider
		if q.spendOnHedging(w.Kind, nodecache.Name{Namespace: w.Namespace, Name: w.Name}, proto.Size(&routev3.VirtualHost{Routes: rs})) {
			routes, hedging[service] = append(routes, rs...), ns.hedging[service]
		}
	}
	if len(routes) == 0 {
		return nil
	}
	d := model.Destination{Name: loopbackHost, Authorities: envoy.LoopbackAuthorities(), Routes: routes}
	return []destination{{Destination: d, hedging: hedging}}
}

// hedgedHosts returns a virtual host for each of the hedged Services, for its ports without rules. They get the quota in
// order. c.mu must be held for reading or writing.
func (c *Compiler) hedgedHosts(q *tableQuota, services []*routedService, routed []destination) []destination {
	if len(services) == 0 {
		return nil
	}
	taken := map[string]bool{}
	for _, h := range routed {
		for _, a := range h.Authorities {
			taken[a] = true
		}
	}
	isHeadless := func(name nodecache.Name) bool {
		s := c.routed[name]
		return s != nil && s.service != nil && s.service.Headless
	}
	var hosts []destination
	for _, s := range services {
		var authorities []string
		var addrs []netip.AddrPort
		for _, port := range s.service.Ports {
			p := routedPort{service: s.service, port: port}
			if s.hasRules(q.namespace, port.Port) {
				continue
			}
			for _, a := range endpoints.Authorities(c.options.ClusterDomain, q.namespace, s.service, port) {
				if !taken[a] && !endpoints.MayNamePod(c.options.ClusterDomain, q.namespace, a, isHeadless) {
					taken[a], authorities = true, append(authorities, a)
				}
			}
			addrs = append(addrs, p.addrs()...)
		}
		d := model.Destination{Name: s.name.String(), Authorities: authorities, Routes: envoy.HedgedRoutes(s.hedging)}
		bytes := proto.Size(envoy.VirtualHost(d.Name, d.Authorities, d.Routes))
		if len(authorities) > 0 && q.spendOnHedging("Service", s.name, bytes) {
			hosts = append(hosts, destination{Destination: d, addrs: addrs, hedging: map[string]endpoints.Hedging{"": s.hedging}})
		}
	}
	return hosts
}

// hedgingOf returns the methods that all of an entry's backends hedge. c.mu must be held for reading or writing.
func (c *Compiler) hedgingOf(e routetable.Entry, shares []envoy.Share) (h endpoints.Hedging) {
	if !envoy.AllowsHedging(e.RouteRule()) {
		return h
	}
	for i, s := range shares {
		backend := cmp.Or(c.routed[s.Backend.Service], &routedService{}).hedging
		if i == 0 {
			h = backend
		}
		h = h.Intersect(backend)
	}
	return h
}

// hedgeEntry returns an entry's routes, each preceded by its hedged copies, and records the hedging in the host.
// c.mu must be held for reading or writing.
func (c *Compiler) hedgeEntry(q *tableQuota, host *destination, e routetable.Entry, shares []envoy.Share, routes []*routev3.Route) []*routev3.Route {
	h := c.hedgingOf(e, shares)
	if h.IsZero() {
		return routes
	}
	name := envoy.EntryName(e)
	var all []*routev3.Route
	for _, r := range routes {
		copies, ok := envoy.HedgedCopies(r, h, func(bytes int) bool {
			return q.spendOnHedging(e.Route.Kind.String(), e.Route.Key(), bytes)
		})
		if !ok {
			return routes
		}
		all = append(append(all, copies...), r)
	}
	host.hedging[name] = h
	return all
}

// HedgeDelay returns how long a sidecar waits before it hedges a call, or 0 if the call is not hedged. choice is the
// result of [Compiler.Choose], or nil if the default route applies. For a redirected call, the authority is the dialed
// address. It builds the caller's routes, and is meant for diagnostics.
func (c *Compiler) HedgeDelay(call Call, choice *Choice) time.Duration {
	service, method := envoy.ParseCallPath(call.Path)
	authority, key := strings.ToLower(call.Authority), ""
	if host, _ := endpoints.SplitAuthority(authority); endpoints.IsLoopback(host) {
		authority, key = host, service
	} else if choice != nil && choice.Route != nil {
		key = envoy.EntryName(routetable.Entry{Route: choice.Route, Rule: choice.Rule, Match: choice.Match})
		if choice.Transcoded != "" {
			service, method, _ = strings.Cut(choice.Transcoded, "/")
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if choice != nil && slices.ContainsFunc(choice.Shares, func(s Share) bool {
		return cmp.Or(c.routed[s.Backend.Service], &routedService{}).hedging.IsZero()
	}) {
		return 0 // every backend of a rule must hedge
	}
	called := endpoints.NamedServices(c.options.ClusterDomain, call.Namespace, authority)
	if choice != nil {
		called = []nodecache.Name{choice.Service}
	} else if addr, err := netip.ParseAddrPort(authority); err == nil && c.dir != nil {
		if name, ok := c.dir.ServiceAt(addr.Addr()); ok {
			called = append(called, name)
		}
	}
	hosts, _ := c.previewHosts(call.Namespace, called...)
	for _, host := range hosts {
		if h := host.hedging[key]; slices.Contains(host.Authorities, authority) && h.Covers(service+"/"+method) {
			return h.Delay
		}
	}
	return 0
}
