package nodecache

import (
	"slices"
	"strings"
)

// SuggestsGRPC reports whether the name of a port is reason enough to query it, such as "master-grpc". Names such as
// "rpc" are not, because they usually denote other protocols, whose servers would log the query as an error.
func SuggestsGRPC(name string) bool { return strings.Contains(name, "grpc") }

// TentativePorts returns the sorted ports that count as gRPC only once they have responded to a query: the name merely
// suggests gRPC, or an appProtocol contradicts it. Calls never wait for these ports. Declared and excluded ports are
// omitted.
func (m PodView) TentativePorts() []uint16 {
	ports := slices.Clone(m.Suggested)
	add := func(hints []GRPCPort) {
		for _, h := range hints {
			if m.isOverridden(h) {
				ports = append(ports, h.Port)
			}
		}
	}
	add(m.Hints)
	for _, e := range m.Endpoints {
		add(e.Service.Hints)
		ports = append(ports, e.Service.Suggested...)
	}
	return slices.DeleteFunc(unionOf(ports), func(port uint16) bool {
		return m.IsMarked(port) || m.isDeclared(port) || m.Excludes(port)
	})
}

// IsMarked reports whether the port is one of [PodView.GRPCPorts].
func (m PodView) IsMarked(port uint16) bool {
	return m.hasMark(func(h GRPCPort) bool { return h.Port == port })
}

// DeclaresOtherProtocol reports whether [ServicePort.DeclaresOtherProtocol] is true of a Service port that targets the
// pod's port.
func (m PodView) DeclaresOtherProtocol(port uint16) bool {
	return slices.ContainsFunc(m.Endpoints, func(e PodEndpoint) bool { return slices.Contains(e.Service.Other, port) })
}

// isOverridden reports whether a marker is only a port name, and an appProtocol contradicts it.
func (m PodView) isOverridden(h GRPCPort) bool {
	return strings.HasPrefix(h.Why, WhyPortName) && m.DeclaresOtherProtocol(h.Port)
}

// IsTentative reports whether the port is one of [PodView.TentativePorts] for a pod of the owner.
func (o *Owner) IsTentative(port uint16) bool {
	return slices.ContainsFunc(o.Pods, func(m PodView) bool { return slices.Contains(m.TentativePorts(), port) })
}
