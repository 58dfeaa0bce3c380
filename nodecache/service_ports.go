package nodecache

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// ServicePorts holds a Service and its resolved target ports. It is immutable, and shared by the endpoints of a slice.
type ServicePorts struct {
	*KubeService
	// Zone is the endpoints' zone, or empty if it is unknown or they span several zones.
	Zone string
	// Ports is sorted. If AnyPort is set, the Service exposes every port.
	Ports   []uint16
	AnyPort bool
	// Hints are the ports that the Service marks as gRPC.
	Hints []GRPCPort
	// Suggested are the other ports whose names satisfy [SuggestsGRPC]. Other are the ports for which
	// [ServicePort.DeclaresOtherProtocol] is true. Both are sorted.
	Suggested, Other []uint16
}

// HasPort reports whether the Service targets the given endpoint port.
func (p *ServicePorts) HasPort(port uint16) bool { return p.AnyPort || slices.Contains(p.Ports, port) }

// equal ignores the zone.
func (p *ServicePorts) equal(q *ServicePorts) bool {
	return p == q || p != nil && q != nil && p.KubeService == q.KubeService && p.AnyPort == q.AnyPort &&
		slices.Equal(p.Ports, q.Ports) && slices.Equal(p.Hints, q.Hints) &&
		slices.Equal(p.Suggested, q.Suggested) && slices.Equal(p.Other, q.Other)
}

// newServicePorts resolves a Service's target ports from one of its slices. routed lists the Service ports that a
// GRPCRoute marks as gRPC.
func newServicePorts(svc *KubeService, s *EndpointSlice, routed []uint16) *ServicePorts {
	out := &ServicePorts{KubeService: svc, AnyPort: s.hasAnyPort(svc)}
	for _, p := range s.Ports {
		out.Ports = append(out.Ports, p.Port)
		protocol, isRouted := p.AppProtocol, false
		for _, sp := range svc.Ports {
			if sp.Name == p.Name {
				isRouted = slices.Contains(routed, sp.Port)
				protocol = cmp.Or(protocol, sp.AppProtocol)
			}
		}
		isOther := ServicePort{AppProtocol: protocol}.DeclaresOtherProtocol()
		if isOther {
			out.Other = append(out.Other, p.Port)
		}
		why := ""
		switch {
		case isGRPCProtocol(protocol):
			why = "appProtocol of Service " + svc.Name
		case IsGRPCPortName(p.Name) && !isOther:
			why = WhyPortName + " of Service " + svc.Name
		case isRouted:
			why = "GRPCRoute to Service " + svc.Name
		case SuggestsGRPC(p.Name):
			out.Suggested = append(out.Suggested, p.Port)
			continue
		default:
			continue
		}
		if !slices.ContainsFunc(out.Hints, func(h GRPCPort) bool { return h.Port == p.Port }) {
			out.Hints = append(out.Hints, GRPCPort{Port: p.Port, Why: why, Plaintext: protocol == plaintextProtocol})
		}
	}
	out.Ports, out.Suggested, out.Other = unionOf(out.Ports), unionOf(out.Suggested), unionOf(out.Other)
	return out
}

// unionOf returns the distinct ports of the lists, sorted.
func unionOf(lists ...[]uint16) []uint16 {
	ports := slices.Concat(lists...)
	slices.Sort(ports)
	return slices.Compact(ports)
}

// mergeServicePorts returns one ServicePorts for each Service, the oldest Service first.
func mergeServicePorts(all []*ServicePorts) []*ServicePorts {
	var out []*ServicePorts
	for _, p := range all {
		i := slices.IndexFunc(out, func(o *ServicePorts) bool { return o.KubeService == p.KubeService })
		switch {
		case i < 0:
			out = append(out, p)
		case !out[i].equal(p):
			m := &ServicePorts{KubeService: p.KubeService, AnyPort: p.AnyPort || out[i].AnyPort}
			m.Ports = unionOf(out[i].Ports, p.Ports)
			m.Suggested, m.Other = unionOf(out[i].Suggested, p.Suggested), unionOf(out[i].Other, p.Other)
			m.Hints = slices.Concat(out[i].Hints, p.Hints)
			slices.SortStableFunc(m.Hints, func(a, b GRPCPort) int { return cmp.Compare(a.Port, b.Port) })
			m.Hints = slices.CompactFunc(m.Hints, func(a, b GRPCPort) bool { return a.Port == b.Port })
			out[i] = m
		}
	}
	slices.SortFunc(out, func(a, b *ServicePorts) int { return a.Compare(b.KubeService) })
	return out
}

// GRPCPort is a port that is marked as gRPC. The agent sends reflection queries only to such ports, and to
// [PodView.TentativePorts].
type GRPCPort struct {
	Port uint16
	// Why describes how the port was marked, such as [WhyAnnotation], "port name", "grpc probe" or "appProtocol of
	// Service web".
	Why string
	// Plaintext is set if the marker rules out TLS. This is true of the annotation, a gRPC probe (the kubelet does not
	// use TLS) and the appProtocol kubernetes.io/h2c.
	Plaintext bool
}

// WhyAnnotation is the [GRPCPort.Why] of a port listed in the pod's annotation. Such a port is preferred if several
// serve the same service.
const WhyAnnotation = "annotation"

// WhyPortName starts the [GRPCPort.Why] of a port that is marked only by its name. An appProtocol overrides such a
// marker.
const WhyPortName = "port name"

// PortSet is an immutable set of ports. Unlike a slice, it can be compared with ==. The zero value is empty.
type PortSet struct {
	ports string // sorted, two bytes each
}

// NewPortSet returns the set of the given ports.
func NewPortSet(ports ...uint16) PortSet {
	var b []byte
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		b = binary.BigEndian.AppendUint16(b, port)
	}
	return PortSet{string(b)}
}

// List returns the ports, sorted.
func (s PortSet) List() (ports []uint16) {
	for pair := range slices.Chunk([]byte(s.ports), 2) {
		ports = append(ports, binary.BigEndian.Uint16(pair))
	}
	return ports
}
