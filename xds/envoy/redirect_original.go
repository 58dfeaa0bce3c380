package envoy

import (
	"fmt"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The name of an original cluster does not identify a call's destination, so the cluster records the redirect address
// for the call metrics.
//
// A call's last attempt drains the application's connection, so that the kernel decides again where it goes. The
// original destination stays unreachable if the sidecar has lost the eBPF programs. Without [withLastAttempt], the third
// attempt does so. That suits a headless Service, where each attempt reaches the same pod.
const (
	originalTag  = "%DYNAMIC_METADATA(fingerpost:original)%"
	originalCode = `function envoy_on_request(call)
  local info = call:streamInfo()
  local metadata = info:dynamicMetadata()
  local attempt = ((metadata:get("fingerpost") or {}).attempt or 0) + 1
  metadata:set("fingerpost", "attempt", attempt)
  metadata:set("fingerpost", "original", "` + callstats.OriginalMark + `" .. info:downstreamLocalAddress())
  if attempt >= (call:metadata():get("last_attempt") or 3) then
    info:drainConnectionUponCompletion()
  end
end`
)

// withLastAttempt tells [originalCode] how many attempts a route's calls have. Earlier attempts can fail because kube-proxy
// still connects to a stopped pod. After an uninstallation, the application would reconnect to that pod without a sidecar.
func withLastAttempt(r *routev3.Route) *routev3.Route {
	attempts := r.GetRoute().GetRetryPolicy().GetNumRetries().GetValue() + 1
	return setLuaMetadata(r, upstreamLuaFilter, "last_attempt", structpb.NewNumberValue(float64(attempts)))
}

// OriginalClusters returns the clusters that connect to the original destination of a redirected connection, in
// plaintext. The sidecar does not know that address, so the kernel restores it; see [redirection.OriginalPort].
func OriginalClusters() []*clusterv3.Cluster {
	grpc := originalCluster(clustername.OriginalGRPC, time.Second, http2Options(&nodecache.Policy{}))
	grpc.TransportSocket = serverSocket()
	closeStalledConnections(grpc)
	other := originalCluster(clustername.Original, tcpConnectTimeout, withCallersProtocol(http2Options(&nodecache.Policy{})))
	probeConnections(other)
	markPassthrough(other)
	return []*clusterv3.Cluster{grpc, other}
}

func originalCluster(name string, connectTimeout time.Duration, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	addUpstreamLua(options, originalCode)
	c := newCluster(name, connectTimeout, options)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_ORIGINAL_DST}
	c.LbPolicy = clusterv3.Cluster_CLUSTER_PROVIDED
	c.CleanupInterval = duration(time.Minute)
	c.CircuitBreakers = circuitBreakers(&nodecache.Policy{})
	return c
}

// originalAddressFilter returns the filter that sets a connection's address for the [OriginalClusters]. The kernel
// cannot change the family of a socket, so the address is IPv4-mapped if the destination is an IPv6 address.
func originalAddressFilter() *listenerv3.Filter {
	ifIPv6 := func(text string) string {
		return fmt.Sprintf("%%CEL(source.address.startsWith('%s:') ? '%s' : '')%%", redirection.IPv6Source, text)
	}
	address := fmt.Sprintf("%s%s%s:%d", ifIPv6("[::ffff:"), redirectAddress, ifIPv6("]"), redirection.OriginalPort)
	return networkFilter(SetFilterState, &setstatev3.Config{OnNewConnection: []*statev3.FilterStateValue{
		filterState(destinationState, address),
	}})
}
