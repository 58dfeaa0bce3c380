package routes

import (
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// routedPort is a Service port that has routes.
type routedPort struct {
	service     *nodecache.KubeService
	port        nodecache.ServicePort
	authorities []string
	table       routetable.Table
}

// virtualHost returns the name of the port's virtual host.
func (p *routedPort) virtualHost() string { return routedHostName(p.service.Key(), p.port.Port) }

func routedHostName(service nodecache.Name, port uint16) string {
	return fmt.Sprintf("%s/%d", service, port)
}

// addrs returns the port's ClusterIP addresses.
func (p *routedPort) addrs() []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, ip := range p.service.ClusterIPs {
		addrs = append(addrs, netip.AddrPortFrom(ip, p.port.Port))
	}
	return addrs
}

// oldestFirst returns the Services that callers can name, oldest first.
func oldestFirst(services iter.Seq[*service]) []*service {
	all := slices.DeleteFunc(slices.Collect(services), func(s *service) bool { return !s.isNameable() })
	slices.SortFunc(all, func(a, b *service) int { return a.object.Compare(b.object) })
	return slices.Compact(all)
}

// tableParents returns the Services whose rules a namespace's tables must hold, oldest first.
func (x *Index) tableParents(namespace string) []*service {
	if x.preloadsAll() || x.needsAllRules(namespace) {
		return oldestFirst(membersOf(x.parents))
	}
	var parents []*service
	if x.preloads(namespace) {
		parents = slices.Collect(maps.Keys(x.parents[namespace]))
	}
	for name := range x.loaded[namespace] {
		if s := x.services[name]; s != nil && len(s.routes) > 0 {
			parents = append(parents, s)
		}
	}
	return oldestFirst(slices.Values(parents))
}

// routedPorts yields the ports of the parents that have routes for callers in the namespace. Two Services can share an
// address while one is being deleted, in which case the first one wins.
func (x *Index) routedPorts(namespace string, parents []*service) iter.Seq[routedPort] {
	return func(yield func(routedPort) bool) {
		taken := map[string]bool{}
		for _, s := range parents {
			for _, port := range s.object.Ports {
				p := routedPort{service: s.object, port: port, table: routetable.New(namespace, s.object.Key(), port, s.routes)}
				if len(p.table.Entries) == 0 {
					continue
				}
				for _, a := range endpoints.Authorities(x.options.ClusterDomain, namespace, s.object, port) {
					if !taken[a] {
						taken[a] = true
						p.authorities = append(p.authorities, a)
					}
				}
				if len(p.authorities) > 0 && !yield(p) {
					return
				}
			}
		}
	}
}

// destination is a port that has routes, or a Service or gRPC service with hedged methods. Its numbers are set only in
// the table for redirected calls.
type destination struct {
	model.Destination
	service nodecache.Name   // set if it has rules
	addrs   []netip.AddrPort // the ClusterIP addresses of its ports
	// hedging is keyed by entry name for a port with routes, by gRPC service for [loopbackHost], and otherwise by "".
	hedging  map[string]endpoints.Hedging
	backends []clustername.Backend
}

// newTable returns a namespace's table.
func (x *Index) newTable(namespace string, all []destination) *model.Table {
	table := &model.Table{Namespace: namespace, ClusterDomain: x.options.ClusterDomain}
	for _, d := range all {
		table.Destinations = append(table.Destinations, d.Destination)
	}
	return table
}

// reportingQuota returns the quota for building a namespace's tables.
func (x *Index) reportingQuota(namespace string) *tableQuota {
	return x.newTableQuota(namespace, func(name string, err error) {
		x.options.Report(namespace, name, err)
	})
}

// buildVirtualHosts returns the virtual hosts for the callers in the quota's namespace, with the rules of the given parents,
// and what they contain. It passes errors to the quota.
func (x *Index) buildVirtualHosts(parents []*service, quota *tableQuota) ([]destination, tableContents) {
	hedged := x.loopbackHosts(quota)
	all, contents := x.routedHosts(parents, quota)
	all = append(all, hedged...)
	all = append(all, x.hedgedHosts(quota, x.hedgedServices(quota.namespace, parents), all)...)
	contents.limits = quota.limits()
	return all, contents
}

// routedHosts returns the virtual hosts for the rules of the given parents, and what they contain.
func (x *Index) routedHosts(parents []*service, quota *tableQuota) ([]destination, tableContents) {
	namespace := quota.namespace
	contents := tableContents{services: map[nodecache.Name]bool{}, backends: map[clustername.Backend]bool{}}
	for _, s := range parents {
		contents.services[s.name] = x.isLoaded(namespace, s)
		contents.cost += s.ruleBytes(namespace)
	}
	var all []destination
	for p := range x.routedPorts(namespace, parents) {
		d := x.buildRoutedHost(&p, quota)
		isLoaded := contents.services[p.service.Key()]
		if isLoaded {
			d.Rules = model.Loaded
		}
		d.HidesTrace = !x.preloadsAll() && x.HidesTrace(p.service.Key())
		for _, b := range d.backends {
			contents.backends[b] = contents.backends[b] || isLoaded
		}
		if err := envoy.VirtualHost(d.Name, d.Authorities, envoy.WithoutEncoded(d.Routes)).ValidateAll(); err != nil {
			quota.report(d.Name, err)
			continue
		}
		all = append(all, d)
	}
	return all, contents
}

// buildRoutedHost returns the virtual host of a port, for the quota's namespace.
func (x *Index) buildRoutedHost(p *routedPort, quota *tableQuota) destination {
	host := destination{
		Destination: model.Destination{Name: p.virtualHost(), Authorities: p.authorities, Rules: model.Unloaded},
		service:     p.service.Key(),
		addrs:       p.addrs(),
		hedging:     map[string]endpoints.Hedging{},
	}
	var transcoded, routes, tlsRoutes []*routev3.Route
	for _, e := range p.table.Entries {
		targets, d := envoy.TargetsOf(e, x.hasPort), x.descriptorsFor(e.Route.Kind, e.RouteRule())
		if d != nil && !quota.spendOnTranscoding(e, d) {
			d = nil
		}
		host.addBackends(targets, "")
		if d == nil && x.hedgingOf(e, targets.Shares).IsZero() {
			if encoded, ok := x.services[p.service.Key()].encode(e, targets); ok {
				routes, tlsRoutes = append(routes, encoded.plain...), append(tlsRoutes, encoded.tls...)
				continue
			}
		}
		rs, err := envoy.EntryRoutes(e, targets)
		if d != nil && err == nil {
			var extra []*routev3.Route
			if extra, err = envoy.TranscodedRoutes(e, targets, d.set.Services); err == nil {
				transcoded = append(transcoded, x.hedgeEntry(quota, &host, e, targets.Shares, extra)...)
				host.addBackends(targets, d.set.Services...)
				enableTranscoder(rs, d)
			}
		}
		if err != nil && e.RouteRule().Refused == "" { // a refused rule was reported when it was parsed
			quota.report(envoy.EntryName(e), err)
		}
		rs = x.hedgeEntry(quota, &host, e, targets.Shares, rs)
		routes, tlsRoutes = append(routes, rs...), append(tlsRoutes, rs...)
	}
	host.Routes = slices.Concat(transcoded, routes)
	host.TLSRoutes = slices.Concat(transcoded, tlsRoutes)
	return host
}

// addBackends adds the valid targets, narrowed to each of the gRPC services.
func (h *destination) addBackends(targets envoy.Targets, services ...string) {
	for _, s := range targets.All() {
		for _, service := range services {
			if s.HasBackend() {
				h.backends = append(h.backends, s.Backend.For(service))
			}
		}
	}
}

func enableTranscoder(routes []*routev3.Route, d *descriptorSet) {
	for _, r := range routes {
		if r.GetRoute() == nil {
			continue // a CORS preflight response
		}
		if r.TypedPerFilterConfig == nil {
			r.TypedPerFilterConfig = map[string]*anypb.Any{}
		}
		r.TypedPerFilterConfig[envoy.TranscoderFilter] = d.config
	}
}

// encodedEntry has the routes of an entry without transcoding and hedging, which are the same in all tables.
type encodedEntry struct {
	targets    []envoy.Share
	plain, tls []*routev3.Route
}

// encode returns the routes of one of the Service's entries, or false if the entry has an error.
func (s *service) encode(e routetable.Entry, targets envoy.Targets) (encodedEntry, bool) {
	sameBackend := func(a, b envoy.Share) bool { return a.Backend == b.Backend }
	encoded, ok := s.encoded[e]
	if ok && slices.EqualFunc(encoded.targets, targets.All(), sameBackend) {
		return encoded, true
	}
	routes, err := envoy.EntryRoutes(e, targets)
	if err == nil {
		encoded.plain, encoded.tls, err = envoy.EncodeRoutes(routes)
	}
	encoded.targets = targets.All()
	if err == nil {
		put(&s.encoded, e, encoded)
	}
	return encoded, err == nil
}
