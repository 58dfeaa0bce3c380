package envoy

import (
	"maps"
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/model"
)

// Envoy reads a whole route table for each change, which takes a millisecond per destination. The second pass of a first
// call therefore has its own listener, whose small table holds only the rules that were loaded last.

// RecentListener returns the listener for the calls that come from a [RecentCluster]. It shares the port of the egress
// listener. Their first pass has created the span.
func RecentListener(port uint16, o ListenerOptions) *listenerv3.Listener {
	o.Tracing = nil
	o.isRedirected = true
	m := egressManager(o)
	m.GetRds().RouteConfigName = Recent
	addDeadlineStatus(m)
	return outboundListener(Recent, callstats.RecentAddress, port, keepEndings(m, outboundCalls))
}

// RecentTable returns the route table of the [RecentListener]. The rules of all destinations must be loaded.
func RecentTable(t model.Table) *routev3.RouteConfiguration {
	table := &routev3.RouteConfiguration{
		Name:                   Recent,
		VhostHeader:            reentryHeader,
		RequestHeadersToRemove: []string{reentryHeader},
	}
	if len(t.Destinations) > 0 { // an empty table needs no interpreter
		table.TypedPerFilterConfig = scriptConfig(nil)
		maps.Copy(table.TypedPerFilterConfig, withoutOnDemand)
	}
	for _, d := range t.Destinations {
		table.VirtualHosts = append(table.VirtualHosts, VirtualHost(d.Name, []string{d.Name}, d.Routes))
	}
	table.VirtualHosts = append(table.VirtualHosts, VirtualHost(Recent, []string{"*"}, []*routev3.Route{reentryGuard()}))
	return table
}

// RecentCluster is like [ReentryCluster], but leads to a destination of the [RecentTable]. number is the redirect address
// of the calls, if they have one. It becomes their source address, from which the agent knows what they have dialed.
func RecentCluster(name, destination string, port uint16, number netip.Addr) *clusterv3.Cluster {
	listener := netip.AddrPortFrom(netip.MustParseAddr(callstats.RecentAddress), port)
	c := loopbackCluster(name, listener, overwriteHeader(reentryHeader, destination))
	if number.IsValid() {
		c.UpstreamBindConfig = &corev3.BindConfig{SourceAddress: tcpAddress(number.String(), 0).GetSocketAddress()}
	}
	return c
}
