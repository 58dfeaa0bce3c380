package envoy

import (
	"cmp"
	"math"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	leastrequestv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/least_request/v3"
	roundrobinv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/round_robin/v3"
	wrrlocalityv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/load_balancing_policies/wrr_locality/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// maxAPINumber limits the unsigned fields for proxyless clients, because older versions of grpc-java read them as signed.
const maxAPINumber = math.MaxInt32

// apiCluster renders a cluster for proxyless gRPC clients. It does not start from [sidecarCluster], because a client
// rejects a cluster over one value that it does not support.
func apiCluster(plan *endpoints.Plan) *clusterv3.Cluster {
	p := cmp.Or(plan.Policy, &nodecache.Policy{})
	c := &clusterv3.Cluster{
		Name:     plan.Ref.Name,
		LbPolicy: clusterv3.Cluster_ROUND_ROBIN, // for libraries that predate load_balancing_policy (gRFC A52)
		// The default of 1,024 calls includes long-lived streams (gRFC A32).
		CircuitBreakers: &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
			MaxRequests: number(min(cmp.Or(p.MaxRequests, maxAPINumber), maxAPINumber)),
		}}},
	}
	if setDiscovery(c, plan); plan.Host != "" {
		return c
	}
	c.LrsServer = &corev3.ConfigSource{ConfigSourceSpecifier: &corev3.ConfigSource_Self{Self: &corev3.SelfConfigSource{}}}
	// Each library uses the first policy that it implements. Only wrr_locality applies the pods' weights.
	roundRobin := &roundrobinv3.RoundRobin{}
	leastRequestOr := func(other proto.Message) *clusterv3.LoadBalancingPolicy {
		if plan.AvoidsLeastRequest {
			return firstSupported(other)
		}
		return firstSupported(&leastrequestv3.LeastRequest{ChoiceCount: number(2)}, other)
	}
	weighted := &wrrlocalityv3.WrrLocality{EndpointPickingPolicy: leastRequestOr(roundRobin)}
	switch {
	case p.IsHashed():
		c.LbPolicy = clusterv3.Cluster_RING_HASH // the route supplies the hash (gRFC A42)
	case !p.IsAdaptive(): // least request would prefer a pod that fails quickly, and nothing would correct that
		c.LoadBalancingPolicy = firstSupported(roundRobin)
	case plan.Weighing == endpoints.AllLibraries:
		c.LoadBalancingPolicy = firstSupported(weighted)
	case plan.Weighing == endpoints.RoundRobinLibraries:
		c.LoadBalancingPolicy = leastRequestOr(weighted)
	default:
		c.LoadBalancingPolicy = leastRequestOr(roundRobin)
	}
	if p.OutlierFailures > 0 {
		c.OutlierDetection = apiOutlierDetection(p.OutlierFailures)
	}
	return c
}

// firstSupported returns a list of load balancing policies in order of preference.
func firstSupported(configs ...proto.Message) *clusterv3.LoadBalancingPolicy {
	list := &clusterv3.LoadBalancingPolicy{}
	for _, config := range configs {
		list.Policies = append(list.Policies, &clusterv3.LoadBalancingPolicy_Policy{
			TypedExtensionConfig: &corev3.TypedExtensionConfig{Name: string(proto.MessageName(config)), TypedConfig: pack(config)},
		})
	}
	return list
}

// apiOutlierDetection ejects a pod that received at least the given number of calls in an interval, and failed nearly
// all of them (gRFC A50). gRPC cannot count consecutive failures, and counts every status other than OK as a failure.
func apiOutlierDetection(calls uint32) *clusterv3.OutlierDetection {
	return &clusterv3.OutlierDetection{
		EnforcingSuccessRate:           number(0),
		EnforcingFailurePercentage:     number(100),
		FailurePercentageThreshold:     number(90),
		FailurePercentageRequestVolume: number(calls),
		FailurePercentageMinimumHosts:  number(2), // gRPC would eject an only pod
		Interval:                       duration(5 * time.Second),
		BaseEjectionTime:               duration(10 * time.Second),
		MaxEjectionTime:                duration(time.Minute),
		// gRPC checks the limit before each ejection, so this ejects at most half of the pods.
		MaxEjectionPercent: number(33),
	}
}
