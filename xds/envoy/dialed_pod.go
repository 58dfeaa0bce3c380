package envoy

import (
	_ "embed"
	"net/netip"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// A client that dials pods learns from its connections which of them work, but a sidecar accepts every connection. A call
// that cannot reach its pod therefore takes the sidecar out of the way:
//
//	attempts 1 and 2   the pod
//	attempts 3 and 4   port 0 of the redirect address, after which the kernel stops proxying the caller to that pod
//	attempt 5          the pod, for the error message; the application gets GOAWAY with the response
//
// The kernel thus knows before the application reconnects, whether or not the agent is running.
const closingAttempt = 5

// setLuaMetadata replaces a route's metadata with one value for the code of a Lua filter.
func setLuaMetadata(r *routev3.Route, filter, key string, value *structpb.Value) *routev3.Route {
	fields := &structpb.Struct{Fields: map[string]*structpb.Value{key: value}}
	r.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{filter: fields}}
	return r
}

// dialedPodRetryPolicy hardly waits, because the application keeps sending calls until it gets GOAWAY.
func dialedPodRetryPolicy() *routev3.RetryPolicy {
	p := defaultRetryPolicy()
	p.NumRetries, p.RetryHostPredicate, p.HostSelectionRetryMaxAttempts = number(closingAttempt-1), nil, 0
	p.RetryBackOff = &routev3.RetryPolicy_RetryBackOff{BaseInterval: duration(time.Millisecond), MaxInterval: duration(time.Millisecond)}
	return p
}

// failureSignal returns the endpoint of attempts 3 and 4. For a sidecar without mTLS, it leads to the pod too.
func failureSignal(plan *endpoints.Plan) *endpointv3.LocalityLbEndpoints {
	signal := plan.Groups[0].Endpoints[0]
	signal.Addr, signal.OtherAddr, signal.TLS = netip.AddrPortFrom(plan.Ref.Number, redirection.OriginalPort), netip.Addr{}, false
	return &endpointv3.LocalityLbEndpoints{
		Locality:            &corev3.Locality{SubZone: clustername.FallbackLocality},
		Priority:            plan.Groups[len(plan.Groups)-1].Priority + 1,
		LoadBalancingWeight: number(1),
		LbEndpoints:         []*endpointv3.LbEndpoint{lbEndpoint(signal, ownerMetadataCache{})},
	}
}
