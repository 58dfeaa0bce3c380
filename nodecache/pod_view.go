package nodecache

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// PodView is a pod joined with its endpoints and node state.
type PodView struct {
	*Pod
	// Shadowed is set if another pod has taken over the pod's address. A shadowed pod receives no calls.
	Shadowed bool
	// NodeState is the state of the pod's node.
	NodeState NodeState
	// Endpoints are the pod's endpoints in the EndpointSlices of known Services.
	Endpoints []PodEndpoint
}

// PodEndpoint is an endpoint of a pod, with its Service.
type PodEndpoint struct {
	Service *ServicePorts
	*Endpoint
}

func (e PodEndpoint) equal(f PodEndpoint) bool {
	return e == f || e.Service == f.Service && e.Endpoint != nil && f.Endpoint != nil && e.Endpoint.equal(*f.Endpoint)
}

// PodView returns the pod with the UID, and whether the pod is Serving or Draining.
func (d *Directory) PodView(uid string) (PodView, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.podViewOrNone(d.pods[uid])
}

// PodViewAt returns the pod that owns an address, in any state, and whether there is one. Host-network pods own no
// address.
func (d *Directory) PodViewAt(addr netip.Addr) (PodView, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.podViewOrNone(d.podAt(addr.Unmap()))
}

func (d *Directory) podViewOrNone(p *Pod) (PodView, bool) {
	if p == nil {
		return PodView{}, false
	}
	if d.pods[p.UID] != p {
		return d.notServingView(p), true
	}
	return d.podView(p), true
}

// Pod returns the Serving or Draining pod with the given UID, or nil.
func (d *Directory) Pod(uid string) *Pod {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.pods[uid]
}

// PodAt returns the Serving pod that owns an address, or nil. Host-network pods own no address.
func (d *Directory) PodAt(addr netip.Addr) *Pod {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if p := d.podByAddr[addr.Unmap()]; p != nil && p.State == Serving {
		return p
	}
	return nil
}

// podView returns the view of a Serving or Draining pod. d.mu must be held, at least for
// reading.
func (d *Directory) podView(p *Pod) PodView {
	v := d.notServingView(p)
	v.Shadowed = d.isShadowed(p)
	return v
}

// notServingView returns the view of a pod that has no address in the directory. d.mu must be
// held, at least for reading.
func (d *Directory) notServingView(p *Pod) PodView {
	return PodView{Pod: p, NodeState: d.nodeStates[p.Node], Endpoints: d.services.ofPod[p.UID]}
}

// podViews returns the views of the owner's pods. d.mu must be held, at least for reading.
func (d *Directory) podViews(rec *ownerRecord) []PodView {
	views := make([]PodView, len(rec.pods))
	for i, p := range rec.pods {
		views[i] = d.podView(p)
	}
	return views
}

// isShadowed reports whether the pod's address belongs to another pod. d.mu must be held, at
// least for reading.
func (d *Directory) isShadowed(p *Pod) bool {
	return !p.HostNetwork && d.podByAddr[p.Addr.Unmap()] != p
}

// Zone returns the zone from the pod's label or, failing that, from its EndpointSlices. It returns "" if the zone is
// unknown.
func (m PodView) Zone() string {
	if m.Pod.Zone != "" {
		return m.Pod.Zone
	}
	return m.sliceZone()
}

func (m PodView) sliceZone() string {
	for _, e := range m.Endpoints {
		if e.Zone != "" {
			return e.Zone
		}
	}
	return ""
}

// ResolveEndpoint returns the address and state to use for a call that is addressed by gRPC service name only. It
// prefers an endpoint e in which the pod is ready. A pod without endpoints is called directly, and e is nil. Services
// with publishNotReadyAddresses are considered only if the pod has no other Services.
func (m PodView) ResolveEndpoint() (addr netip.Addr, state PodState, e *PodEndpoint) {
	if len(m.Endpoints) == 0 {
		return m.Addr, m.State, nil
	}
	all := areAllPublished(m.Endpoints)
	for i := range m.Endpoints {
		o := &m.Endpoints[i]
		if o.Service.NotReady && !all {
			continue
		}
		s, a := m.stateOf(o.Endpoint), o.address(m.Pod)
		// An address of the Service's first IP family is preferred.
		better := s != Absent && (state == Absent || s < state || s == state && a.Is6() == o.Service.IPv6 && addr.Is6() != e.Service.IPv6)
		if e == nil || better {
			addr, state, e = a, s, o
		}
	}
	return addr, state, e
}

// stateOf returns the state of an endpoint of the pod.
func (p *Pod) stateOf(e *Endpoint) PodState {
	switch {
	case p.State != OnNotReadyNode:
		return lowerState(e.State(), p.State)
	case e.Ready && !p.NodeNotReady: // the node is Ready again, and so is the endpoint
		return Serving
	}
	return OnNotReadyNode
}

// lowerState returns whichever state receives fewer calls.
func lowerState(a, b PodState) PodState {
	if a == Absent || b == Absent {
		return Absent
	}
	return max(a, b) // Serving has the lowest value
}

// GRPCPorts returns the sorted, distinct ports that the pod or its Services mark as gRPC. The pod's marker takes
// precedence. A port name does not count if an appProtocol contradicts it.
func (m PodView) GRPCPorts() []GRPCPort {
	ports := m.Hints
	if slices.ContainsFunc(ports, m.isOverridden) {
		ports = slices.DeleteFunc(slices.Clone(ports), m.isOverridden)
	}
	own := len(ports)
	for _, e := range m.Endpoints {
		for _, h := range e.Service.Hints {
			if !m.isOverridden(h) && !slices.ContainsFunc(ports, func(p GRPCPort) bool { return p.Port == h.Port }) {
				ports = append(slices.Clip(ports), h)
			}
		}
	}
	if len(ports) > own {
		slices.SortFunc(ports, func(a, b GRPCPort) int { return cmp.Compare(a.Port, b.Port) })
	}
	return ports
}

// IsPlaintext reports whether the pod or one of its Services marks the port as gRPC without
// TLS.
func (m PodView) IsPlaintext(port uint16) bool {
	return m.hasMark(func(h GRPCPort) bool { return h.Port == port && h.Plaintext })
}

// hasMark reports whether any gRPC marker of the pod or its Services satisfies condition.
func (m PodView) hasMark(condition func(GRPCPort) bool) bool {
	matches := func(h GRPCPort) bool { return condition(h) && !m.isOverridden(h) }
	return slices.ContainsFunc(m.Hints, matches) ||
		slices.ContainsFunc(m.Endpoints, func(e PodEndpoint) bool { return slices.ContainsFunc(e.Service.Hints, matches) })
}

// DialPorts returns the ports that a collect queries by reflection: the undeclared ports that are marked as gRPC. It
// returns none if the pod has opted out, or is a HostNetwork pod that has not opted in.
func (m PodView) DialPorts() []uint16 {
	if m.isCollectDisabled() {
		return nil
	}
	var ports []uint16
	for _, p := range m.GRPCPorts() {
		if !m.isDeclared(p.Port) {
			ports = append(ports, p.Port)
		}
	}
	return ports
}

// hasDialPorts reports whether DialPorts returns a port.
func (m PodView) hasDialPorts() bool {
	return !m.isCollectDisabled() && m.hasMark(func(h GRPCPort) bool { return !m.isDeclared(h.Port) })
}

// WhyNotCollectable returns a short phrase that explains why an agent on node may not query the pod, or "" if it may.
// An empty node matches any node.
func (m PodView) WhyNotCollectable(node string) string {
	switch {
	case m.Shadowed:
		return "its IP address belongs to another pod"
	case m.State != Serving && m.State != OnNotReadyNode:
		return "its pods are " + m.State.String()
	case node != "" && m.Node != node:
		return "its pods are on other nodes"
	case !m.hasDialPorts() && (m.isCollectDisabled() || len(m.TentativePorts()) == 0):
		return m.whyNoDialPorts()
	}
	return ""
}

// whyNoDialPorts returns a short phrase that explains why DialPorts is empty.
func (m PodView) whyNoDialPorts() string {
	switch {
	case m.CollectOff:
		return "discovery is disabled by annotation"
	case len(m.GRPCPorts()) == 0:
		return "no port is marked as gRPC"
	case m.Unready:
		return "pods that are not ready are not queried"
	default:
		return "hostNetwork pods are not queried unless they opt in"
	}
}

// portOf returns the port that receives calls to a service, or false if the pod does not serve it. collected lists the
// sorted ports on which the service was discovered.
func (m PodView) portOf(service string, collected []uint16) (uint16, bool) {
	var ports []uint16
	for _, d := range m.Declared {
		if d.has(service) {
			ports = append(ports, d.Port)
		}
	}
	if len(ports) == 0 {
		ports = collected
		if len(m.Declared) > 0 {
			ports = slices.DeleteFunc(slices.Clone(collected), m.isDeclared)
		}
	}
	return m.choosePort(ports)
}

// choosePort picks one of several ports that serve the same service. It prefers a port in the pod's annotation, then a
// Service's target port, then the first. A marked port overrides a tentative port. It returns false if ports is empty.
func (m PodView) choosePort(ports []uint16) (uint16, bool) {
	if len(ports) == 0 {
		return 0, false
	}
	if len(ports) > 1 {
		if slices.ContainsFunc(ports, m.IsMarked) {
			tentative := m.TentativePorts()
			ports = slices.DeleteFunc(slices.Clone(ports), func(p uint16) bool { return slices.Contains(tentative, p) })
		}
		for _, h := range m.Hints {
			if h.Why == WhyAnnotation && slices.Contains(ports, h.Port) {
				return h.Port, true
			}
		}
		for _, port := range ports {
			if slices.ContainsFunc(m.Endpoints, func(e PodEndpoint) bool { return slices.Contains(e.Service.Ports, port) }) {
				return port, true
			}
		}
	}
	return ports[0], true
}

// whyUnknown is [Owner.WhyUnknown] for one pod, whose discovered ports are known.
func (m PodView) whyUnknown(known []PortInfo) string {
	for _, h := range m.GRPCPorts() {
		if m.isDeclared(h.Port) {
			continue
		}
		i := slices.IndexFunc(known, func(p PortInfo) bool { return p.Port == h.Port })
		if i < 0 {
			return cmp.Or(m.WhyNotCollectable(""), "it has not been queried yet")
		}
		if !known[i].isComplete() {
			return fmt.Sprintf("port %d does not list its services (%s)", h.Port, known[i].State)
		}
	}
	return ""
}
