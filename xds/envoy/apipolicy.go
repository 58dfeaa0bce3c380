package envoy

import (
	"cmp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/nodecache"
)

// apiRetryConditions lists the retry conditions that gRPC supports (gRFC A44). It needs none for calls that no server
// has processed, which it retries transparently (gRFC A6).
var apiRetryConditions = []string{"cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable"}

// maxAPIRetries is the limit of gRFC A44. grpc-go does not apply it to retries that come from xDS.
const maxAPIRetries = 4

// channelID is the filter state key of a random number that is constant for a gRPC channel (gRFC A42).
const channelID = "io.grpc.channel_id"

// SetAPIPolicies adds the settings that gRPC reads from a route rather than from a cluster: retries and the hash key.
// policyOf returns a cluster's traffic policy, which may be nil.
func SetAPIPolicies(r *routev3.Route, policyOf func(cluster string) *nodecache.Policy) {
	var policies []*nodecache.Policy
	for _, cluster := range APIClusters(r) {
		policies = append(policies, cmp.Or(policyOf(cluster), &nodecache.Policy{}))
	}
	if len(policies) > 0 {
		r.GetRoute().RetryPolicy, r.GetRoute().HashPolicy = apiRetryPolicy(policies), apiHashPolicy(policies)
	}
}

// apiRetryPolicy returns the retries that all backends of a route allow, or nil if there are none.
func apiRetryPolicy(policies []*nodecache.Policy) *routev3.RetryPolicy {
	conditions, retries := slices.Clone(apiRetryConditions), uint32(maxAPIRetries)
	for _, p := range policies {
		allowed := strings.Split(p.RetryOn, ",")
		conditions = slices.DeleteFunc(conditions, func(c string) bool { return p.NoRetries || !slices.Contains(allowed, c) })
		retries = min(retries, cmp.Or(p.Retries, 2))
	}
	if len(conditions) == 0 {
		return nil
	}
	return &routev3.RetryPolicy{
		RetryOn:      strings.Join(conditions, ","),
		NumRetries:   number(retries),
		RetryBackOff: defaultRetryPolicy().GetRetryBackOff(),
	}
}

// applyAPIRetries overrides a route's retries with those by gRPC status that its rule specifies. retry may be nil.
func applyAPIRetries(a *routev3.RouteAction, retry *nodecache.RouteRetry) {
	switch {
	case retry == nil:
	case retry.Attempts == 0:
		a.RetryPolicy = nil // gRPC rejects a policy without retries
	case len(grpcConditions(retry.Codes)) > 0:
		a.RetryPolicy = &routev3.RetryPolicy{
			RetryOn:      strings.Join(grpcConditions(retry.Codes), ","),
			NumRetries:   number(uint32(min(retry.Attempts, maxAPIRetries))),
			RetryBackOff: routeBackOff(retry),
		}
	}
}

// apiHashPolicy returns the hash key of the first backend that uses consistent hashing. A route has only one hash, and
// a combination of keys would be right for no backend.
func apiHashPolicy(policies []*nodecache.Policy) []*routev3.RouteAction_HashPolicy {
	for _, p := range policies {
		switch {
		case p.Affinity:
			return []*routev3.RouteAction_HashPolicy{{PolicySpecifier: &routev3.RouteAction_HashPolicy_FilterState_{
				FilterState: &routev3.RouteAction_HashPolicy_FilterState{Key: channelID},
			}}}
		case p.HashKey != "":
			return []*routev3.RouteAction_HashPolicy{{PolicySpecifier: &routev3.RouteAction_HashPolicy_Header_{
				Header: &routev3.RouteAction_HashPolicy_Header{HeaderName: p.HashKey},
			}}}
		}
	}
	return nil
}
