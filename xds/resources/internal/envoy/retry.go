package envoy

import (
	"cmp"
	"math"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previousv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	prioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/nodecache"
)

// defaultRetryPolicy retries only calls that no server can have processed. It never retries on a status code, because
// UNAVAILABLE may be returned after the work was done.
func defaultRetryPolicy() *routev3.RetryPolicy {
	return &routev3.RetryPolicy{
		RetryOn: "connect-failure,refused-stream,reset-before-request",
		// Attempts alternate in pairs: two endpoints, the ClusterIP fallback twice, then the same again. kube-proxy
		// keeps connecting to a terminated pod for up to a second.
		NumRetries: number(7),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name: PreviousHosts,
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{
				TypedConfig: pack(&previousv3.PreviousHostsPredicate{}),
			},
		}},
		HostSelectionRetryMaxAttempts: 3,
		// Try the ClusterIP fallback after two endpoints.
		RetryPriority: &routev3.RetryPolicy_RetryPriority{
			Name: PreviousPriorities,
			ConfigType: &routev3.RetryPolicy_RetryPriority_TypedConfig{
				TypedConfig: pack(&prioritiesv3.PreviousPrioritiesConfig{UpdateFrequency: 2}),
			},
		},
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{
			BaseInterval: duration(25 * time.Millisecond),
			MaxInterval:  duration(250 * time.Millisecond),
		},
	}
}

// bodyLimit is how many request bytes are buffered for retries. Envoy's default is 16 MiB per call, held until the
// response starts.
func bodyLimit() *wrapperspb.UInt64Value { return wrapperspb.UInt64(64 << 10) }

// RetryHeader is the response header with which the unknown.sock server tells a sidecar to retry a call. It means that
// the call was not processed and that the cluster now has endpoints. Only the retry policies of placeholders and of
// wait-for-ready workloads honor it.
const RetryHeader = "fingerpost-retry"

// placeholderRetries is the number of retries for a call that hits a placeholder. The sidecar receives a Service's
// cluster a few milliseconds after the unknown.sock server learns about it.
const placeholderRetries = 20

// A workload's last pods remain endpoints after they stop listening, until the kubelet reports it. Wait-for-ready calls
// are retried during that gap, for up to about maxStoppedTime.
const (
	maxStoppedTime = 30 * time.Second
	meanBackOff    = 125 * time.Millisecond // mean backoff of [defaultRetryPolicy]
)

// retryPlaceholder returns the retry policy for calls that start at a placeholder. The router looks up the cluster
// again on each retry, but keeps the first attempt's policy.
func retryPlaceholder() *routev3.RetryPolicy {
	r := defaultRetryPolicy()
	honorRetryHeader(r)
	r.NumRetries = number(placeholderRetries)
	return r
}

// honorRetryHeader enables retries on [RetryHeader]. It also disables priority switching: with this many retries the
// ClusterIP fallback may already be ejected, and a retry sent to an empty priority fails immediately. Calls still fail
// over once all endpoints of a priority are ejected.
func honorRetryHeader(r *routev3.RetryPolicy) {
	r.RetryPriority = nil
	r.RetryOn += ",retriable-headers"
	r.RetriableHeaders = []*routev3.HeaderMatcher{{Name: RetryHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}}
}

// WithoutRetries returns p without its retry settings, for clusters whose route configures retries. In Envoy, a
// cluster's retry policy overrides the route's, except for the per-try timeout (verified with 1.40).
func WithoutRetries(p *nodecache.Policy) *nodecache.Policy {
	if !p.SetsRetries() {
		return p
	}
	rest := *p
	rest.RetryOn, rest.Retries, rest.NoRetries = "", 0, false
	return &rest
}

// circuitBreakers returns thresholds that are unlimited by default. Envoy's default of 1,024 requests includes
// long-lived streams and also applies to gRPC clients (gRFC A32). Retries are limited to a fraction of the active
// calls.
func circuitBreakers(p *nodecache.Policy) *clusterv3.CircuitBreakers {
	maxRequests := cmp.Or(p.MaxRequests, math.MaxUint32)
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
		Priority:           corev3.RoutingPriority_DEFAULT,
		MaxConnections:     number(math.MaxUint32),
		MaxPendingRequests: number(maxRequests), // calls waiting for a connection are counted separately
		MaxRequests:        number(maxRequests),
		MaxRetries:         number(math.MaxUint32),
		RetryBudget: &clusterv3.CircuitBreakers_Thresholds_RetryBudget{
			BudgetPercent:       &typev3.Percent{Value: float64(cmp.Or(p.RetryBudget, 20))},
			MinRetryConcurrency: number(10),
		},
	}}}
}
