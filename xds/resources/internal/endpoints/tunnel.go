package endpoints

import (
	"github.com/fingerpost/fingerpost/nodecache"
)

// TunnelPort is a port to which a pod's sidecar accepts tunnels.
type TunnelPort struct {
	Port uint16
	// GRPC is set if the port speaks plaintext gRPC, which callers can also reach without a tunnel.
	GRPC bool
}

// TunnelPorts returns the ports to which a pod accepts tunnels, sorted. o may be nil.
func TunnelPorts(o *nodecache.Owner, pod nodecache.PodView) (ports []TunnelPort) {
	for _, port := range pod.TunnelPorts() {
		ports = append(ports, TunnelPort{Port: port, GRPC: protocolOf(o, pod, port) == plaintextGRPC})
	}
	return ports
}
