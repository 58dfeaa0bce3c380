package envoy

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
)

// destinationState is the per-connection filter state that holds the address for an ORIGINAL_DST cluster.
const destinationState = "envoy.network.transport_socket.original_dst_address"

// addAddress makes clients try another address if they cannot connect to an endpoint (Happy Eyeballs, RFC 8305).
func addAddress(lb *endpointv3.LbEndpoint, addr netip.Addr, port uint16) {
	e := lb.GetEndpoint()
	e.AdditionalAddresses = append(e.AdditionalAddresses,
		&endpointv3.Endpoint_AdditionalAddress{Address: tcpAddress(addr.String(), port)})
}

// AddDualStackRoutes modifies an [InboundTable] so that it reaches servers on the ports at any of the pod's addresses.
// Callers cannot choose the right IP family, because the sidecar accepts mTLS in both. It returns the clusters of the
// new routes, which are derived from the table's clusters.
func AddDualStackRoutes(
	table *routev3.RouteConfiguration, clusters []*clusterv3.Cluster, addrs []netip.Addr, ports []uint16,
) (added []*clusterv3.Cluster) {
	if len(addrs) < 2 {
		return nil
	}
	host := table.GetVirtualHosts()[0]
	var routes []*routev3.Route
	for _, route := range host.GetRoutes() {
		isTunnel := route.GetMatch().GetConnectMatcher() != nil
		for _, port := range ports {
			if !isTunnel || route.GetName() == strconv.Itoa(int(port)) {
				routes = append(routes, dualStackRoutes(route, addrs, port)...)
			}
		}
		routes = append(routes, route)
	}
	host.Routes = routes
	for _, c := range clusters {
		for _, port := range ports {
			isUser := func(r *routev3.Route) bool { return r.GetRoute().GetCluster() == dualStackName(c.GetName(), port) }
			if c.GetName() != inboundH2C || slices.ContainsFunc(routes, isUser) { // each copy has its own Lua interpreters
				added = append(added, dualStackCluster(c, addrs, port))
			}
		}
	}
	return added
}

func dualStackName(cluster string, port uint16) string {
	return cluster + "-" + strconv.Itoa(int(port))
}

// dualStackRoutes returns copies of a route for a port. They match the connection's local address too, so that no call
// leaves the pod if its addresses have changed.
func dualStackRoutes(route *routev3.Route, addrs []netip.Addr, port uint16) (routes []*routev3.Route) {
	cluster := route.GetRoute().GetCluster()
	if cluster == "" {
		return nil
	}
	for _, addr := range addrs {
		r := proto.CloneOf(route)
		r.Match.FilterState = slices.Insert(r.Match.FilterState, 0, &matcherv3.FilterStateMatcher{
			Key:     destinationState,
			Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: textIs(netip.AddrPortFrom(addr, port).String())},
		})
		r.GetRoute().ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: dualStackName(cluster, port)}
		routes = append(routes, r)
	}
	return routes
}

// dualStackCluster returns a copy of an inbound cluster whose only endpoint has all of the pod's addresses. It shares
// the original's statistics.
func dualStackCluster(original *clusterv3.Cluster, addrs []netip.Addr, port uint16) *clusterv3.Cluster {
	c := staticCopy(original, dualStackName(original.GetName(), port), tcpAddress(addrs[0].String(), port))
	c.AltStatName = cmp.Or(original.GetAltStatName(), original.GetName())
	for _, addr := range addrs[1:] {
		addAddress(c.LoadAssignment.Endpoints[0].LbEndpoints[0], addr, port)
	}
	return c
}

// staticCopy returns a copy of an inbound cluster with one fixed endpoint.
func staticCopy(original *clusterv3.Cluster, name string, address *corev3.Address) *clusterv3.Cluster {
	c := proto.CloneOf(original)
	c.Name, c.LoadAssignment = name, staticAssignment(name, address)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	c.LbPolicy, c.CleanupInterval = clusterv3.Cluster_ROUND_ROBIN, nil
	return c
}
