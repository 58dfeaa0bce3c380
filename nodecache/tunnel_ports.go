package nodecache

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// maxTunnelPorts keeps one pod from filling the kernel's table of destinations.
const maxTunnelPorts = 100

// TunnelPorts returns the ports that tunnels to the pod may use, sorted: the lowest 100 TCP ports that the pod or its
// Services declare, except for plaintext and excluded ports and the sidecar's own.
func (m PodView) TunnelPorts() []uint16 {
	if m.TLS == TLSDisabled || m.HostNetwork {
		return nil
	}
	ports := slices.Clone(m.Ports)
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

// Excludes reports whether the pod excludes the port from redirection.
func (c *Common) Excludes(port uint16) bool { return slices.Contains(c.ExcludedPorts, port) }
