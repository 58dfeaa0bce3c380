package resources

import (
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds"
)

// RuntimeID returns the ID of the RTDS resource for a pod's sidecar.
func RuntimeID(namespace, pod string) xds.ID {
	return xds.ID{Type: xds.Runtime, Name: callstats.RuntimeResource(pod), Scope: xds.NamespaceScope(namespace)}
}

// SamplingRuntime returns the RTDS resource for a pod's sidecar. Besides all failed calls, the sidecar logs that percentage of
// the other calls to the agent.
func SamplingRuntime(namespace, pod string, percent int) (*xds.Resource, error) {
	return SidecarRuntime(namespace, pod, percent, false)
}

// SidecarRuntime is like [SamplingRuntime]. If logTunnels is set, the sidecar also lists its open inbound tunnels.
func SidecarRuntime(namespace, pod string, percent int, logTunnels bool) (*xds.Resource, error) {
	values := map[string]*structpb.Value{callstats.RuntimeTap: structpb.NewNumberValue(float64(percent))}
	if logTunnels {
		values[callstats.RuntimeTunnelLog] = structpb.NewNumberValue(100)
	}
	id := RuntimeID(namespace, pod)
	return xds.NewResource(id, &runtimev3.Runtime{Name: id.Name, Layer: &structpb.Struct{Fields: values}})
}
