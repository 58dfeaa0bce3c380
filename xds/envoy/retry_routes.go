package envoy

import (
	"net/http"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// WithRetryRoutes returns a copy of an outbound route table with the retry rules that Envoy's retry policy cannot
// express. A route whose retries depend on a condition is preceded by a copy that tests the condition.
func WithRetryRoutes(table *routev3.RouteConfiguration) *routev3.RouteConfiguration {
	table = proto.CloneOf(table)
	for _, host := range table.GetVirtualHosts() {
		var routes []*routev3.Route
		for _, r := range host.GetRoutes() {
			if needsSafeRetries(r) {
				routes = append(routes, safeMethodRoute(r))
			}
			if leavesPriorityOnReset(r) {
				routes = append(routes, samePriorityRoute(r))
			}
			routes = append(routes, r)
		}
		host.Routes = routes
	}
	return table
}

func retriesResets(p *routev3.RetryPolicy) bool {
	return slices.Contains(strings.Split(p.GetRetryOn(), ","), "reset")
}

// leavesPriorityOnReset reports whether a route needs a [samePriorityRoute]. A route that already depends on the runtime
// is for sidecars without a lease.
func leavesPriorityOnReset(r *routev3.Route) bool {
	p := r.GetRoute().GetRetryPolicy()
	return retriesResets(p) && p.GetRetryPriority() != nil && r.GetMatch().GetRuntimeFraction() == nil
}

// samePriorityRoute returns a copy of a route that applies while the sidecar can reach its endpoints. Envoy moves to the
// next priority regardless of why an attempt failed, so hedges and timeouts would lead to the ClusterIP fallback.
func samePriorityRoute(r *routev3.Route) *routev3.Route {
	r = proto.CloneOf(r)
	r.GetRoute().RetryPolicy.RetryPriority = nil
	r.Match.RuntimeFraction = &corev3.RuntimeFractionalPercent{
		RuntimeKey:   ejection.RuntimeReachable,
		DefaultValue: &typev3.FractionalPercent{},
	}
	if r.TypedPerFilterConfig[TranscoderFilter] != nil { // it is large, and gRPC calls do not need it
		delete(r.TypedPerFilterConfig, TranscoderFilter)
		r.Match.Grpc = &routev3.RouteMatch_GrpcRouteMatchOptions{}
	}
	return r
}

// needsSafeRetries reports whether a route needs a [safeMethodRoute]. Envoy takes a per-try timeout for a reset, and a
// transcoder's descriptors are too large to copy.
func needsSafeRetries(r *routev3.Route) bool {
	p := r.GetRoute().GetRetryPolicy()
	isTranscoded := slices.ContainsFunc(r.GetMatch().GetHeaders(), func(h *routev3.HeaderMatcher) bool {
		return h.GetName() == originalPathHeader
	})
	return p != nil && !retriesResets(p) && p.GetPerTryTimeout() == nil &&
		r.GetMatch().GetGrpc() == nil && !isTranscoded && r.GetTypedPerFilterConfig()[TranscoderFilter] == nil
}

// safeRetries is low, because a request that crashes its server also causes a reset.
const safeRetries = 3

// safeMethodRoute returns a copy of a route that retries requests without side effects after a reset. An HTTP/1.1
// server can close an idle connection just as a request arrives. Clients repeat such a request, but not after a 503.
func safeMethodRoute(r *routev3.Route) *routev3.Route {
	notPost := headerMatcher(":method", matchValue(http.MethodPost, nodecache.MatchExact)) // spares gRPC the expression
	notPost.InvertMatch = true
	isSafe := headerMatcher(":method", matchValue("GET|HEAD|OPTIONS", nodecache.MatchRegex))
	r = proto.CloneOf(r)
	r.Match.Headers = slices.Insert(r.Match.Headers, 0, notPost, isSafe)
	r.RequestHeadersToAdd = append(r.RequestHeadersToAdd, retryOnReset())
	if r.Match.RuntimeFraction != nil {
		return r // without a lease, the pods of every priority before the ClusterIP may be gone
	}
	p := r.GetRoute().GetRetryPolicy()
	if len(p.GetRetriableStatusCodes()) > 0 {
		return r // a rule has chosen the number of retries for these codes
	}
	p.NumRetries = number(min(p.GetNumRetries().GetValue(), safeRetries))
	if p.RetryPriority != nil {
		p.RetryPriority = nextPriorityAfter(safeRetries)
	}
	return r
}

// retryOnReset returns a request header that adds resets to the retry conditions of the route or, if it has a retry
// policy, the cluster. The router removes the header.
func retryOnReset() *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "x-envoy-retry-on", Value: "reset"}}
}
