package envoy

import (
	"cmp"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/internal/clientkey"
)

// The number of random endpoints that least request compares if the endpoints have no weights. More choices avoid busy
// pods better, but fail more calls while all pods are overloaded. See also [endpoints.Settings.Choices].
const callChoices, connectionChoices = 2, 5

// BiasKey returns the runtime key for the [endpoints.Plan.Bias] of a cluster.
func BiasKey(cluster string) string { return "fingerpost.bias." + cluster }

// TLSBiasKey is [BiasKey] for mTLS sidecars. Its value must not exceed [endpoints.DefaultBias]: the sidecar of a stopped
// application is idle and is not ejected, so it would win all [maxPicks] picks of a retry against busy pods.
func TLSBiasKey(cluster string) string { return "fingerpost.tls_bias." + cluster }

// maglevTableSize is a prime. Envoy stores log2(endpoints) bits per entry, so a table for 16 pods takes 8 kB, and the
// shares of 160 pods differ by 1%. Changing the size moves all keys.
const maglevTableSize = 16381

// setBalancer configures a cluster's load balancing algorithm.
//
// Hashing uses Maglev. With ring hash, the number of points per endpoint depends on the number of endpoints, so adding
// a pod would also move many keys between the other pods.
func setBalancer(c *clusterv3.Cluster, p *nodecache.Policy, plan *endpoints.Plan) {
	c.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{
		// Panic mode uses ejected endpoints and ignores locality weights, so enter it only if practically all are ejected.
		HealthyPanicThreshold: &typev3.Percent{Value: 1},
		// By default, Envoy delays an ejection, a drain or a new weight by up to a second after the previous change.
		UpdateMergeWindow: duration(0),
	}
	if p.IsHashed() {
		c.LbPolicy = clusterv3.Cluster_MAGLEV
		c.LbConfig = &clusterv3.Cluster_MaglevLbConfig_{
			MaglevLbConfig: &clusterv3.Cluster_MaglevLbConfig{TableSize: wrapperspb.UInt64(maglevTableSize)},
		}
		return
	}
	c.CommonLbConfig.LocalityConfigSpecifier = &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig_{
		LocalityWeightedLbConfig: &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig{},
	}
	var slowStart *clusterv3.Cluster_SlowStartConfig
	if p.SlowStart > 0 {
		slowStart = &clusterv3.Cluster_SlowStartConfig{SlowStartWindow: duration(p.SlowStart)}
	}
	if p.RoundRobin {
		c.LbPolicy = clusterv3.Cluster_ROUND_ROBIN
		if slowStart != nil {
			c.LbConfig = &clusterv3.Cluster_RoundRobinLbConfig_{
				RoundRobinLbConfig: &clusterv3.Cluster_RoundRobinLbConfig{SlowStartConfig: slowStart},
			}
		}
		return
	}
	config := &clusterv3.Cluster_LeastRequestLbConfig{ChoiceCount: number(connectionChoices), SlowStartConfig: slowStart}
	if plan.IsWeighted() {
		config.ChoiceCount = number(uint32(cmp.Or(plan.Choices, callChoices)))
		config.ActiveRequestBias = &corev3.RuntimeDouble{DefaultValue: endpoints.DefaultBias, RuntimeKey: BiasKey(c.GetName())}
	}
	c.LbPolicy = clusterv3.Cluster_LEAST_REQUEST
	c.LbConfig = &clusterv3.Cluster_LeastRequestLbConfig_{LeastRequestLbConfig: config}
}

// hashPolicy returns what a cluster hashes, or nil. It is part of the cluster because one route serves all clusters.
// Envoy picks a random endpoint for a call without the header.
func hashPolicy(p *nodecache.Policy) []*routev3.RouteAction_HashPolicy {
	if !p.IsHashed() {
		return nil
	}
	header := &routev3.RouteAction_HashPolicy_Header{HeaderName: p.HashKey}
	if p.Affinity {
		// Nothing in a call identifies the caller, whose address is usually loopback. So hash a constant in place of a
		// header that every request has. The rewrite does not modify the request.
		header.HeaderName = ":method"
		header.RegexRewrite = &matcherv3.RegexMatchAndSubstitute{
			Pattern:      &matcherv3.RegexMatcher{Regex: "^.+$"},
			Substitution: clientkey.Marker,
		}
	}
	return []*routev3.RouteAction_HashPolicy{{PolicySpecifier: &routev3.RouteAction_HashPolicy_Header_{Header: header}}}
}

// setHashKey makes Envoy hash an endpoint by key instead of by its address. The endpoint must have its own metadata.
func setHashKey(lb *endpointv3.LbEndpoint, key string) {
	lb.Metadata.FilterMetadata["envoy.lb"] = &structpb.Struct{
		Fields: map[string]*structpb.Value{"hash_key": structpb.NewStringValue(key)},
	}
}
