package routes

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// The memory that a sidecar needs for the parts of rules that [nodecache.Route.Cost] excludes, in bytes.
const (
	costOfBackend        = 128 << 10 // with up to 16 endpoints
	costOfDescriptorByte = 16
)

// ruleSummary is what the compiler knows about a Service's routes without compiling them. The maps are keyed by the
// namespace of the routes.
type ruleSummary struct {
	ports    map[string][]uint16 // that have rules
	bytes    map[string]int      // in a sidecar
	backends []nodecache.Name
	// usesTraceHeader is [envoy.UsesTraceHeader] for any route, if tracing is enabled.
	usesTraceHeader bool
}

// hasRules reports whether rules apply to the calls from a namespace to a port.
func (s *service) hasRules(namespace string, port uint16) bool {
	return slices.Contains(s.rules.ports[s.name.Namespace], port) || slices.Contains(s.rules.ports[namespace], port)
}

// ruleBytes returns the size of the rules that can apply to the calls from a namespace.
func (s *service) ruleBytes(namespace string) int {
	if namespace == s.name.Namespace {
		return s.rules.bytes[namespace]
	}
	return s.rules.bytes[namespace] + s.rules.bytes[s.name.Namespace]
}

// routedAddrs returns the ClusterIP addresses of the ports to which a namespace has attached routes.
func (s *service) routedAddrs(namespace string) (addrs []netip.AddrPort) {
	for _, port := range s.rules.ports[namespace] {
		for _, ip := range s.object.ClusterIPs {
			addrs = append(addrs, netip.AddrPortFrom(ip, port))
		}
	}
	return addrs
}

// summarize recomputes the summary of a Service's routes, and the indexes that derive from it.
func (r *update) summarize(s *service) {
	x, old := r.x, s.rules
	r.touched[s.name] = struct{}{}
	for _, name := range old.backends {
		delete(x.services[name].usedBy, s.name)
		r.touched[name] = struct{}{}
	}
	s.rules = ruleSummary{}
	for _, route := range s.routes {
		r.addRoute(s, route)
	}

	for namespace, bytes := range old.bytes {
		x.preloading.add(namespace, -bytes)
		removeFromSet(x.parents, namespace, s)
	}
	for namespace, bytes := range s.rules.bytes {
		x.preloading.add(namespace, bytes)
		addToSet(x.parents, namespace, s)
	}
	if x.routedAddrs.set(s.name, s.routedAddrs(s.name.Namespace)) && !x.preloadsAll() {
		r.stale |= staleSharedTable
	}
	if x.affectsHedging(s) {
		r.stale |= staleTables
	}
	for namespace := range old.ports { // its tables hold or list the Service, but may no longer
		if namespace != s.name.Namespace {
			x.markStale(namespace, staleTables)
		}
	}
}

// addRoute adds one of a Service's routes to its summary.
func (r *update) addRoute(s *service, route *nodecache.Route) {
	if s.rules.bytes == nil {
		s.rules.bytes, s.rules.ports = map[string]int{}, map[string][]uint16{}
	}
	if r.x.options.HasTracing && envoy.UsesTraceHeader(route) {
		s.rules.usesTraceHeader = true
	}
	bytes, transcoding := route.CostOn(s.object), 0
	for i := range route.Rules {
		bytes += costOfBackend * r.addBackends(s, route, &route.Rules[i])
		d := r.x.descriptorsFor(route.Kind, &route.Rules[i])
		for m := range route.Rules[i].Matches {
			transcoding += d.cost(routetable.Entry{Route: route, Rule: i, Match: m})
		}
	}
	if s.isNameable() {
		for _, port := range s.object.Ports {
			if !routetable.Applies(route, s.name, port) {
				continue
			}
			bytes += transcoding
			if !slices.Contains(s.rules.ports[route.Namespace], port.Port) {
				s.rules.ports[route.Namespace] = append(s.rules.ports[route.Namespace], port.Port)
			}
		}
	}
	s.rules.bytes[route.Namespace] += bytes
}

// isNameable reports whether the Service exists, and callers can name it.
func (s *service) isNameable() bool {
	return s.object != nil && clustername.IsDNSLabel(s.name.Name) && clustername.IsDNSLabel(s.name.Namespace)
}

// addBackends records the backends that a rule of the parent references, and returns how many of them are new to it.
func (r *update) addBackends(parent *service, route *nodecache.Route, rule *nodecache.RouteRule) (added int) {
	isGranted := map[clustername.Backend]bool{} // has all backends
	for i, ref := range slices.Concat(rule.Backends, rule.Mirrors) {
		if rule.Refused != "" || ref.Refused != "" || ref.Weight == 0 {
			continue
		}
		to := r.addUser(ref.Service, parent)
		backendOf, isMirror := envoy.BackendOf, i >= len(rule.Backends)
		if isMirror {
			backendOf = envoy.MirrorOf
		}
		for m := range rule.Matches {
			isGranted[backendOf(route.Kind, &rule.Matches[m], ref)] = ref.Granted
		}
		b := clustername.Backend{Service: ref.Service, Port: ref.Port}
		if _, ok := to.descriptors[b]; !ok && !isMirror && route.Kind == nodecache.HTTPRoute {
			put(&to.descriptors, b, r.descriptorsOf(b))
		}
	}
	services := []string{""}
	if d := r.x.descriptorsFor(route.Kind, rule); d != nil {
		services = append(services, d.set.Services...)
	}
	for b, granted := range isGranted {
		uses := r.x.services[b.Service].usedBy[parent.name]
		added -= len(uses)
		for _, service := range services {
			b := b.For(service)
			uses[b] = uses[b].with(BackendUse{
				Namespace: route.Namespace, Retries: rule.Retry != nil, Transcodes: service != "", isGranted: granted,
			})
		}
		added += len(uses)
	}
	return added
}

// addUser records that the routes of a parent reference a Service, and returns that Service.
func (r *update) addUser(name nodecache.Name, parent *service) *service {
	s := r.x.services[name]
	if s == nil {
		s = r.touch(name)
	}
	r.touched[name] = struct{}{}
	if s.usedBy[parent.name] == nil {
		put(&s.usedBy, parent.name, backendUses{})
		parent.rules.backends = append(parent.rules.backends, name)
	}
	return s
}

// routedAddrs holds the ClusterIP addresses whose routes apply to all callers.
type routedAddrs struct {
	byService map[nodecache.Name][]netip.AddrPort
	sorted    []netip.AddrPort // nil after a change
}

// set replaces the addresses of a Service, and reports whether they have changed.
func (a *routedAddrs) set(name nodecache.Name, addrs []netip.AddrPort) bool {
	if slices.Equal(a.byService[name], addrs) {
		return false
	}
	a.sorted = nil
	put(&a.byService, name, addrs)
	if len(addrs) == 0 {
		delete(a.byService, name)
	}
	return true
}

// all returns the addresses, sorted. The result must not be modified.
func (a *routedAddrs) all() []netip.AddrPort {
	if a.sorted == nil {
		a.sorted = slices.Clip(slices.Concat(slices.Collect(maps.Values(a.byService))...))
		slices.SortFunc(a.sorted, netip.AddrPort.Compare)
	}
	return a.sorted
}
