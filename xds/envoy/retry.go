package envoy

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	previousv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	prioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// unstartedConditions are the retry conditions for calls that no server has started.
const unstartedConditions = "connect-failure,refused-stream,reset-before-request"

// maxPicks is how often a retry picks an endpoint until it finds one that the call has not tried. That endpoint may
// be busy, or have a low weight. With mTLS, a demoted pod has at least 1/500 of the weight of another pod.
const maxPicks = 1000

// defaultRetryPolicy retries only calls that no server can have processed. It never retries on a status code, because
// UNAVAILABLE may be returned after the work was done.
func defaultRetryPolicy() *routev3.RetryPolicy {
	// Attempts alternate in pairs: two endpoints, the ClusterIP fallback twice, then the same again. kube-proxy keeps
	// connecting to a terminated pod for up to a second.
	return &routev3.RetryPolicy{
		RetryOn:       unstartedConditions,
		NumRetries:    number(7),
		RetryPriority: nextPriorityAfter(2),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name: PreviousHosts,
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{
				TypedConfig: pack(&previousv3.PreviousHostsPredicate{}),
			},
		}},
		HostSelectionRetryMaxAttempts: maxPicks,
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{
			BaseInterval: duration(25 * time.Millisecond),
			MaxInterval:  duration(250 * time.Millisecond),
		},
	}
}

func nextPriorityAfter(attempts int32) *routev3.RetryPolicy_RetryPriority {
	return &routev3.RetryPolicy_RetryPriority{
		Name: PreviousPriorities,
		ConfigType: &routev3.RetryPolicy_RetryPriority_TypedConfig{
			TypedConfig: pack(&prioritiesv3.PreviousPrioritiesConfig{UpdateFrequency: attempts}),
		},
	}
}

// ignoreRetryPriority sets the load balancer of a cluster without EDS, which has one endpoint per priority. The cluster
// may replace a cluster with more priorities, and Envoy crashes if a pending retry selects a missing priority. Maglev
// does not let retries select a priority. The ADS server protects EDS clusters by padding their endpoints.
func ignoreRetryPriority(c *clusterv3.Cluster) {
	const smallPrime = 7
	c.LbPolicy, c.CommonLbConfig = clusterv3.Cluster_MAGLEV, nil
	c.LbConfig = &clusterv3.Cluster_MaglevLbConfig_{
		MaglevLbConfig: &clusterv3.Cluster_MaglevLbConfig{TableSize: wrapperspb.UInt64(smallPrime)},
	}
}

// clusterRetryPolicy returns the retry policy of a cluster, or nil if the route's policy applies.
func clusterRetryPolicy(p *nodecache.Policy) *routev3.RetryPolicy {
	if !p.SetsRetries() && p.WaitForReady == 0 {
		return nil
	}
	r := defaultRetryPolicy()
	if p.RetryOn != "" {
		// A server may already have processed these calls. Another endpoint may succeed, but the failure does not
		// indicate that the priority is unreachable.
		r.RetryOn, r.NumRetries, r.RetryPriority = withUnstarted(p.RetryOn), number(2), nil
	}
	if p.Retries > 0 || p.NoRetries {
		r.NumRetries = number(p.Retries)
	}
	switch {
	case p.WaitForReady > 0:
		if !p.SetsRetries() {
			r.NumRetries = number(placeholderRetries + uint32(min(p.WaitForReady, maxStoppedTime)/meanBackOff))
		}
		honorRetryHeader(r) // a retry can hit the placeholder if the last endpoint was just removed
	case p.HedgeDelay > 0:
		r.RetryBackOff.BaseInterval = duration(time.Millisecond) // a hedged attempt also waits for the backoff
		r.RetryPriority = nil                                    // a slow attempt does not mean that the priority is unreachable
	}
	return r
}

// withUnstarted adds [unstartedConditions] to a comma-separated list of retry conditions.
func withUnstarted(conditions string) string {
	all := strings.Split(unstartedConditions+","+conditions, ",")
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ",")
}

// grpcConditions returns the retry conditions for the gRPC statuses that correspond to HTTP status codes
// (google/rpc/code.proto). A gRPC server reports every status with HTTP status 200.
func grpcConditions(codes []int) []string {
	byCode := map[int]string{429: "resource-exhausted", 500: "internal", 503: "unavailable", 504: "deadline-exceeded"}
	var conditions []string
	for _, code := range codes {
		if c, ok := byCode[code]; ok && !slices.Contains(conditions, c) {
			conditions = append(conditions, c)
		}
	}
	return conditions
}

// routeBackOff returns the backoff for the retries of a rule.
func routeBackOff(retry *nodecache.RouteRetry) *routev3.RetryPolicy_RetryBackOff {
	if retry.Backoff <= 0 {
		return defaultRetryPolicy().GetRetryBackOff()
	}
	interval := min(max(retry.Backoff, time.Millisecond), time.Hour)
	return &routev3.RetryPolicy_RetryBackOff{BaseInterval: duration(interval), MaxInterval: duration(interval * 10)}
}

// bodyLimit is how many request bytes are buffered for retries. Envoy's default is 16 MiB per call, held until the
// response starts.
func bodyLimit() *wrapperspb.UInt64Value { return wrapperspb.UInt64(1 << 20) }

// RetryHeader is the response header with which the unknown.sock server tells a sidecar to retry a call. It means that
// the call was not processed and that the cluster now has endpoints. Only the retry policies of placeholders and of
// wait-for-ready workloads honor it.
const RetryHeader = "fingerpost-retry"

// placeholderRetries is the number of retries for a call that hits a placeholder. The sidecar receives a Service's
// cluster a few milliseconds after the unknown.sock server learns about it. If that cluster loses its endpoints, the
// retries must outlast the 2 s until the placeholder returns. Their random backoffs add up to 4 s, with a standard
// deviation of 0.4 s.
const placeholderRetries = 35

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
	r.RetriableHeaders = hasRetryHeader()
}

func hasRetryHeader() []*routev3.HeaderMatcher {
	return []*routev3.HeaderMatcher{{
		Name:                 RetryHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true},
	}}
}

// WithoutRetries returns the policy for a cluster whose route configures retries: p, which may be nil, without its
// retry settings, and with a retry budget. In Envoy, a cluster's retry policy overrides the route's, except for the
// per-try timeout (verified with 1.40).
func WithoutRetries(p *nodecache.Policy) *nodecache.Policy {
	rest := *cmp.Or(p, &nodecache.Policy{})
	rest.RetryOn, rest.Retries, rest.NoRetries = "", 0, false
	rest.RetryBudget = cmp.Or(rest.RetryBudget, defaultBudgetPercent)
	return &rest
}

// The retry budget is a percentage of the active calls, with a minimum number of concurrent retries.
const (
	defaultBudgetPercent = 20
	minBudget            = 10
)

// retryBudget returns a budget that never runs out, unless the policy [endpoints.HasRetryBudget]. Envoy has one
// budget for all retry conditions, so it also fails calls that no server has started.
func retryBudget(p *nodecache.Policy) *clusterv3.CircuitBreakers_Thresholds_RetryBudget {
	minimum := uint32(minBudget)
	if !endpoints.HasRetryBudget(p) {
		minimum = math.MaxUint32 // the budget's fields are in the released output of xds get
	}
	return &clusterv3.CircuitBreakers_Thresholds_RetryBudget{
		BudgetPercent:       &typev3.Percent{Value: float64(cmp.Or(p.RetryBudget, defaultBudgetPercent))},
		MinRetryConcurrency: number(minimum),
	}
}

// circuitBreakers returns thresholds that are unlimited by default. Envoy's default of 1,024 requests includes
// long-lived streams and also applies to gRPC clients (gRFC A32).
func circuitBreakers(p *nodecache.Policy) *clusterv3.CircuitBreakers {
	maxRequests := cmp.Or(p.MaxRequests, math.MaxUint32)
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
		Priority:           corev3.RoutingPriority_DEFAULT,
		MaxConnections:     number(math.MaxUint32),
		MaxPendingRequests: number(maxRequests), // calls waiting for a connection are counted separately
		MaxRequests:        number(maxRequests),
		MaxRetries:         number(math.MaxUint32),
		RetryBudget:        retryBudget(p),
	}}}
}

// noRetryHeader is the only response header that stops Envoy's retries. The module removes it from the
// responses to which a sidecar has added it.
const noRetryHeader = "x-envoy-ratelimited"

// honorPushback leaves a response to the client if the server forbids or delays its retry (gRFC A6). Envoy cannot wait
// for a time in milliseconds. It adds no header whose value is empty.
func honorPushback(options *upstreamv3.HttpProtocolOptions) {
	mark := overwriteHeader(noRetryHeader, "%RESP(grpc-retry-pushback-ms)%")
	addUpstreamFilter(options, httpFilter("envoy.filters.http.header_mutation", &headermutationv3.HeaderMutation{
		Mutations: &headermutationv3.Mutations{ResponseMutations: []*mutationv3.HeaderMutation{mark}},
	}))
}
