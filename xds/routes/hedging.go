package routes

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

// HedgedService is a gRPC service with hedged methods, for the calls that are addressed only by its name.
type HedgedService struct {
	endpoints.Hedging
	Provider nodecache.Workload
}

// HedgedServices returns the value of [Index.SetHedgedServices], which must not be modified.
func (x *Index) HedgedServices(namespace string) map[string]HedgedService {
	return x.hedgedByName[namespace]
}

// SetHedgedServices replaces the hedged gRPC services that a namespace can call by name.
func (x *Index) SetHedgedServices(namespace string, all map[string]HedgedService) {
	if !maps.EqualFunc(all, x.hedgedByName[namespace], func(a, b HedgedService) bool { return a.Equal(b.Hedging) }) {
		x.Invalidate(namespace)
	}
	x.hedgedByName[namespace] = all
	if len(all) == 0 {
		delete(x.hedgedByName, namespace)
	}
}

// reloadHedging recomputes the hedging of a Service. It also tracks the Services that are named like a namespace with
// hedged Services, because their pods may have the same names; see [endpoints.MayNamePod].
func (r *update) reloadHedging(name nodecache.Name) {
	old := cmp.Or(r.x.services[name], &service{})
	if h := r.ServiceHedging(name, old.hedging); !h.Equal(old.hedging) {
		s := r.touch(name)
		s.hedging = h
		removeFromSet(r.x.hedged, name.Namespace, s)
		if !h.IsZero() {
			addToSet(r.x.hedged, name.Namespace, s)
		}
		r.invalidate(s)
		r.stale |= staleTables
		for _, other := range r.dir.ServiceNames() {
			if other.Name == name.Namespace {
				r.touch(other)
			}
		}
	}
	if r.x.hedged[name.Name] != nil {
		r.touch(name)
	}
}

// loadsHedging reports whether a namespace gets a Service's hedged routes only by calling it. They name its methods. The
// first call does not wait for them.
func (x *Index) loadsHedging(namespace string, service nodecache.Name) bool {
	s := x.services[service]
	return s != nil && !s.hedging.IsZero() && service.Namespace != namespace && !x.preloadsAll()
}

// hedgedServices returns the Services whose hedged routes a namespace's tables must hold, oldest first.
func (x *Index) hedgedServices(namespace string, parents []*service) []*service {
	return slices.DeleteFunc(oldestFirst(membersOf(x.hedged)), func(s *service) bool {
		isCalled := x.loaded[namespace][s.name] != nil || slices.Contains(parents, s)
		return x.loadsHedging(namespace, s.name) && !isCalled && !x.needsAllRules(namespace)
	})
}

// unsharedAddrs returns the destinations whose calls use a cluster per gRPC service. Those of a hedged Service do so from the
// start, so that they need no other cluster once its routes have arrived.
func (x *Index) unsharedAddrs() []netip.AddrPort {
	addrs := x.SplitAddrs()
	for _, s := range oldestFirst(membersOf(x.hedged)) {
		for _, port := range s.object.Ports {
			addrs = append(addrs, (&routedPort{service: s.object, port: port}).addrs()...)
		}
	}
	return addrs
}

// affectsHedging reports whether the hedged routes depend on a Service.
func (x *Index) affectsHedging(s *service) bool {
	return !s.hedging.IsZero() || s.object != nil && x.hedged[s.name.Name] != nil
}

// loopbackHosts returns the virtual host for hedged calls that are addressed only by gRPC service name, if there are
// any.
func (x *Index) loopbackHosts(q *tableQuota) []destination {
	all := x.hedgedByName[q.namespace]
	hedging := map[string]endpoints.Hedging{}
	var routes []*routev3.Route
	for _, service := range slices.Sorted(maps.Keys(all)) {
		rs := envoy.HedgedRoutes(all[service].Hedging)
		w := all[service].Provider
		if q.spendOnHedging(w.Kind, nodecache.Name{Namespace: w.Namespace, Name: w.Name}, proto.Size(&routev3.VirtualHost{Routes: rs})) {
			routes, hedging[service] = append(routes, rs...), all[service].Hedging
		}
	}
	if len(routes) == 0 {
		return nil
	}
	d := model.Destination{Name: loopbackHost, Authorities: envoy.LoopbackAuthorities(), Routes: routes}
	return []destination{{Destination: d, hedging: hedging}}
}

// hedgedHosts returns a virtual host for each of the hedged Services, for its ports without rules. They get the quota in
// order.
func (x *Index) hedgedHosts(q *tableQuota, services []*service, routed []destination) []destination {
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
		s := x.services[name]
		return s != nil && s.object != nil && s.object.Headless
	}
	var hosts []destination
	for _, s := range services {
		var authorities []string
		var addrs []netip.AddrPort
		for _, port := range s.object.Ports {
			p := routedPort{service: s.object, port: port}
			if s.hasRules(q.namespace, port.Port) {
				continue
			}
			for _, a := range endpoints.Authorities(x.options.ClusterDomain, q.namespace, s.object, port) {
				if !taken[a] && !endpoints.MayNamePod(x.options.ClusterDomain, q.namespace, a, isHeadless) {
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

// hedgingOf returns the methods that all of an entry's backends hedge.
func (x *Index) hedgingOf(e routetable.Entry, shares []envoy.Share) (h endpoints.Hedging) {
	if !envoy.AllowsHedging(e.RouteRule()) {
		return h
	}
	for i, s := range shares {
		backend := cmp.Or(x.services[s.Backend.Service], &service{}).hedging
		if i == 0 {
			h = backend
		}
		h = h.Intersect(backend)
	}
	return h
}

// hedgeEntry returns an entry's routes, each preceded by its hedged copies, and records the hedging in the host.
func (x *Index) hedgeEntry(q *tableQuota, host *destination, e routetable.Entry, shares []envoy.Share, routes []*routev3.Route) []*routev3.Route {
	h := x.hedgingOf(e, shares)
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
// result of [Index.Choose], or nil if the default route applies. For a redirected call, the authority is the dialed
// address. It builds the caller's routes, and is meant for diagnostics.
func (x *Index) HedgeDelay(namespace, authority, path string, choice *Choice) time.Duration {
	grpcService, method := envoy.ParseCallPath(path)
	authority = strings.ToLower(authority)
	key := ""
	if host, _ := endpoints.SplitAuthority(authority); endpoints.IsLoopback(host) {
		authority, key = host, grpcService
	} else if choice != nil && choice.Route != nil {
		key = envoy.EntryName(routetable.Entry{Route: choice.Route, Rule: choice.Rule, Match: choice.Match})
		if choice.Transcoded != "" {
			grpcService, method, _ = strings.Cut(choice.Transcoded, "/")
		}
	}
	if choice != nil && slices.ContainsFunc(choice.Shares, func(s Share) bool {
		return cmp.Or(x.services[s.Backend.Service], &service{}).hedging.IsZero()
	}) {
		return 0 // every backend of a rule must hedge
	}
	var called []nodecache.Name
	if choice != nil {
		called = append(called, choice.Service)
	}
	for _, s := range oldestFirst(membersOf(x.hedged)) {
		isNamed := func(port nodecache.ServicePort) bool {
			return slices.Contains(endpoints.Authorities(x.options.ClusterDomain, namespace, s.object, port), authority)
		}
		if slices.ContainsFunc(s.object.Ports, isNamed) {
			called = append(called, s.name)
		}
	}
	hosts, _ := x.previewHosts(namespace, called...)
	for _, host := range hosts {
		if h := host.hedging[key]; slices.Contains(host.Authorities, authority) && h.Covers(grpcService+"/"+method) {
			return h.Delay
		}
	}
	return 0
}
