package envoy

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The request headers of a call that has passed through a [ReentryCluster]. They never leave the sidecar.
const (
	reentryHeader = "fingerpost-reentry"
	// savedTraceHeader holds the value of traceHeader; see [restoreTrace].
	savedTraceHeader = "fingerpost-traceparent"
)

const traceHeader = "traceparent"

// reentryIdleTimeout closes the connections of a [ReentryCluster], which only first calls use.
const reentryIdleTimeout = 2 * time.Second

const reentryFailure = "fingerpost: the sidecar has not loaded the routes of this destination; " +
	"check the sidecar with kubectl fingerpost proxies"

// ReentryCluster returns a cluster that leads back to one of the sidecar's own listeners. A call keeps the route table
// with which it started, so this is how a call that has waited for its Service's rules gets matched against them. With
// hidesTrace, only the first pass has a span, because Envoy creates none if the trace header is empty.
func ReentryCluster(name string, listener netip.AddrPort, hidesTrace bool) *clusterv3.Cluster {
	headers := []*mutationv3.HeaderMutation{overwriteHeader(reentryHeader, "1")}
	if hidesTrace {
		empty := overwriteHeader(traceHeader, "")
		empty.GetAppend().KeepEmptyValue = true
		headers = append(headers, copyHeader(traceHeader, savedTraceHeader), empty)
	}
	return loopbackCluster(name, listener, headers...)
}

// loopbackCluster returns a cluster whose calls pass through the sidecar a second time, with some headers changed.
func loopbackCluster(name string, listener netip.AddrPort, headers ...*mutationv3.HeaderMutation) *clusterv3.Cluster {
	options := withCallersProtocol(http2Options(&nodecache.Policy{}))
	options.CommonHttpProtocolOptions.IdleTimeout = duration(reentryIdleTimeout)
	options.RetryPolicy = &routev3.RetryPolicy{NumRetries: number(0)} // the second pass retries
	options.HttpFilters = upstreamFilters(headers...)

	c := newCluster(name, time.Second, options)
	c.AltStatName = statName(name)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	c.TransportSocket = serverSocket()
	ignoreRetryPriority(c)
	c.CircuitBreakers = circuitBreakers(&nodecache.Policy{})
	c.LoadAssignment = staticAssignment(name, tcpAddress(listener.Addr().String(), listener.Port()))
	c.LoadAssignment.Endpoints[0].LbEndpoints[0].Metadata = namedOwnerMetadata(callstats.ReentryOwner)
	return c
}

// reentryGuard returns the route that fails a call which comes back from a [ReentryCluster] and still finds no rules. The
// call would otherwise loop.
func reentryGuard() *routev3.Route {
	return &routev3.Route{
		Name: "reentry-guard",
		Match: &routev3.RouteMatch{
			PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"},
			Headers:       []*routev3.HeaderMatcher{present(reentryHeader)},
		},
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{
			Status: http.StatusServiceUnavailable,
			Body:   inline(reentryFailure),
		}},
	}
}

// restoreTrace makes a virtual host forward the application's trace header, or none if it has sent none. Envoy cannot
// remove a header conditionally, so all calls take the same steps: the route saves the header, the host removes and
// restores it, and the table removes the copy. Envoy adds no header whose value is empty.
func restoreTrace(h *routev3.VirtualHost) {
	var routes []*routev3.Route
	for _, r := range h.GetRoutes() {
		r = proto.CloneOf(r)
		r.RequestHeadersToAdd = append(r.RequestHeadersToAdd, copyHeader(traceHeader, savedTraceHeader).GetAppend())
		routes = append(routes, r)
	}
	h.Routes = routes
	h.RequestHeadersToRemove = append(h.RequestHeadersToRemove, traceHeader)
	h.RequestHeadersToAdd = append(h.RequestHeadersToAdd, copyHeader(savedTraceHeader, traceHeader).GetAppend())
}

func copyHeader(from, to string) *mutationv3.HeaderMutation {
	return overwriteHeader(to, "%REQ("+from+")%")
}

// UsesTraceHeader reports whether a route matches or modifies the trace header. Its first calls must not hide it.
func UsesTraceHeader(route *nodecache.Route) bool {
	var names []string
	for _, rule := range route.Rules {
		for _, m := range rule.Matches {
			for _, h := range m.Headers {
				names = append(names, h.Name)
			}
		}
		filters := slices.Clone(rule.Filters)
		for _, b := range rule.Backends {
			filters = append(filters, b.Filters...)
		}
		for _, f := range filters {
			names = append(names, f.Remove...)
			for _, h := range slices.Concat(f.Set, f.Add) {
				names = append(names, h.Name)
			}
		}
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, traceHeader) })
}
