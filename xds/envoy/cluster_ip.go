package envoy

import (
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Without a lease, the module can send a call straight to the ClusterIP among its cluster's endpoints; see fallback.c. That
// serves the calls which cannot use the [OriginalClusters].

// fallbackMetadata is the namespace of a cluster's metadata for the module.
const fallbackMetadata = modulePrefix + "fallback"

// fallbackKind tells the module when a cluster's calls go to the ClusterIP.
type fallbackKind string

const (
	// balancedFallback applies as soon as one pod is gone.
	balancedFallback fallbackKind = "balanced"
	// hashedFallback applies only if no pod has an HTTP/2 connection left, or a call has failed.
	hashedFallback fallbackKind = "hashed"
	// emptyFallback applies at once, because the cluster has no pods.
	emptyFallback fallbackKind = "empty"
)

// watchPods lets the module notice that the pods of a plan's cluster are gone.
func watchPods(c *clusterv3.Cluster, plan *endpoints.Plan) {
	kind := balancedFallback
	if plan.Policy.IsHashed() {
		kind = hashedFallback
	}
	c.TransportSocket = serviceSocket(addressList(plan.ClusterIP))
	setFallbackMetadata(c, plan.ClusterIP, kind)
	if !plan.HasSessions { // they would keep their ejected pods too
		ignoreEjection(c)
	}
}

// ignoreEjection lets the module choose an ejected ClusterIP. Envoy ejects it for resets, and while the Service has no pod,
// but the cluster's other endpoints are no alternative.
func ignoreEjection(c *clusterv3.Cluster) {
	if c.CommonLbConfig == nil {
		c.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{}
	}
	c.CommonLbConfig.OverrideHostStatus = &corev3.HealthStatusSet{
		Statuses: []corev3.HealthStatus{corev3.HealthStatus_UNKNOWN, corev3.HealthStatus_HEALTHY, corev3.HealthStatus_UNHEALTHY},
	}
}

func setFallbackMetadata(c *clusterv3.Cluster, ip endpoints.ClusterIP, kind fallbackKind) {
	if c.Metadata == nil {
		c.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{}}
	}
	c.Metadata.FilterMetadata[fallbackMetadata] = &structpb.Struct{Fields: map[string]*structpb.Value{
		"addresses": structpb.NewStringValue(addressList(ip)),
		"kind":      structpb.NewStringValue(string(kind)),
	}}
}

// removeFallback undoes [watchPods], except for the socket.
func removeFallback(c *clusterv3.Cluster) {
	if c.GetMetadata().GetFilterMetadata()[fallbackMetadata] == nil {
		return
	}
	delete(c.Metadata.FilterMetadata, fallbackMetadata)
	if len(c.Metadata.FilterMetadata) == 0 {
		c.Metadata = nil
	}
	if c.CommonLbConfig != nil {
		c.CommonLbConfig.OverrideHostStatus = nil
	}
	if proto.Size(c.GetCommonLbConfig()) == 0 {
		c.CommonLbConfig = nil
	}
}

// addressList returns the text by which the module identifies a Service port.
func addressList(ip endpoints.ClusterIP) string {
	if !ip.OtherAddr.IsValid() {
		return ip.Addr.String()
	}
	return ip.Addr.String() + " " + netip.AddrPortFrom(ip.OtherAddr, ip.Addr.Port()).String()
}
