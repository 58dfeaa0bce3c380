package nodecache

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// maxTunnelPorts keeps one pod from filling the kernel's table of destinations.
const maxTunnelPorts = 100

// TunnelPorts returns the [PodView.InboundPorts] that tunnels to the pod may use. [Common.RateLimits] also close
// the ports that turn out to speak plaintext gRPC.
func (m PodView) TunnelPorts() []uint16 { return slices.DeleteFunc(m.InboundPorts(), m.RefusesTunnels) }

// InboundPorts returns the ports that callers reach over mTLS, sorted: the lowest 100 TCP ports that the pod or its
// Services declare, except for plaintext and excluded ports and the sidecar's own.
func (m PodView) InboundPorts() []uint16 {
	if m.TLS == TLSDisabled || m.HostNetwork {
		return nil
	}
	ports := slices.Concat(m.Ports, m.IdentityPorts)
	for _, p := range m.Hints {
		ports = append(ports, p.Port)
	}
	for _, d := range m.Declared {
		ports = append(ports, d.Port)
	}
	for _, e := range m.Endpoints {
		ports = append(ports, e.Service.Ports...)
	}
	slices.Sort(ports)
	ports = slices.DeleteFunc(slices.Compact(ports), func(port uint16) bool {
		isSidecars := port == mtls.Port || port >= redirection.Port && port <= redirection.RoutedPort
		return port == 0 || isSidecars || slices.Contains(m.PlaintextPorts, port) || m.Excludes(port)
	})
	return ports[:min(len(ports), maxTunnelPorts)]
}

// RefusesTunnels reports whether the port must accept no tunnels, in which a caller could forge its identity.
func (c *Common) RefusesTunnels(port uint16) bool {
	return c.InvalidIdentityPorts || slices.Contains(c.IdentityPorts, port)
}

// RequiresHTTP reports whether mTLS callers must proxy requests to the port, because it is an identity port, or
// because a tunnel would hide the requests from an HTTP rule.
func (m PodView) RequiresHTTP(port uint16) bool {
	isListed := slices.Contains(m.IdentityPorts, port) || slices.Contains(m.HTTPPorts, port)
	return isListed && slices.Contains(m.InboundPorts(), port)
}

// Excludes reports whether the pod excludes the port from redirection.
func (c *Common) Excludes(port uint16) bool { return slices.Contains(c.ExcludedPorts, port) }
