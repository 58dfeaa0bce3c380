package nodecache

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// PodView is a pod with what the directory knows about it.
type PodView struct {
	*Pod
	// Shadowed is set if the pod's address belongs to another pod by now. A shadowed pod gets
	// no calls.
	Shadowed bool
	// NodeState is the state of the pod's node.
	NodeState NodeState
	// Endpoints are the pod's endpoints in the EndpointSlices of known Services.
	Endpoints []PodEndpoint
	// Behind has the Service of each endpoint.
	//
	// Deprecated: use Endpoints.
	Behind []*ServicePorts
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

// PodViewAt returns the pod to which the address belongs, in any state. It returns false if
// there is none. Pods in the network of their node have no address of their own.
func (d *Directory) PodViewAt(addr netip.Addr) (PodView, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.podViewOrNone(d.podByAddr[addr.Unmap()])
}

func (d *Directory) podViewOrNone(p *Pod) (PodView, bool) {
	if p == nil {
		return PodView{}, false
	}
	return d.podView(p), true
}

// Pod returns the pod with the UID, nil if there is none that is Serving or Draining.
func (d *Directory) Pod(uid string) *Pod {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.pods[uid]
}

// PodAt returns the Serving pod to which the address belongs, nil if there is none. Pods in
// the network of their node have no address of their own.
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
	v := PodView{Pod: p, NodeState: d.nodeStates[p.Node], Endpoints: d.services.ofPod[p.UID]}
	for _, e := range v.Endpoints {
		v.Behind = append(v.Behind, e.Service)
	}
	return v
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

// Zone is the zone of the pod's label, else that of its EndpointSlices; empty if unknown.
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

// ResolveEndpoint returns where a call goes that names only the gRPC service, and whether it
// may go there. The call goes through the endpoint e of a Service that calls the pod ready.
// A pod without endpoints is called directly, and e is nil. Endpoints of Services that publish
// pods which are not ready count only if all the pod's Services do.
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

// lowerState returns the state in which a pod gets fewer calls.
func lowerState(a, b PodState) PodState {
	if a == Absent || b == Absent {
		return Absent
	}
	return max(a, b) // Serving is the lower number
}

// GRPCPorts returns the ports that the pod or one of its Services marks as gRPC, sorted, one
// entry per port. The mark of the pod goes first.
func (m PodView) GRPCPorts() []GRPCPort {
	ports := m.Hints
	for _, e := range m.Endpoints {
		for _, h := range e.Service.Hints {
			if !slices.ContainsFunc(ports, func(p GRPCPort) bool { return p.Port == h.Port }) {
				ports = append(slices.Clip(ports), h)
			}
		}
	}
	if len(ports) > len(m.Hints) {
		slices.SortFunc(ports, func(a, b GRPCPort) int { return cmp.Compare(a.Port, b.Port) })
	}
	return ports
}

// IsPlaintext reports whether the pod or one of its Services marks the port as gRPC without
// TLS.
func (m PodView) IsPlaintext(port uint16) bool {
	return m.hasMark(func(h GRPCPort) bool { return h.Port == port && h.Plaintext })
}

// hasMark reports whether a mark of the pod or of its Services meets the condition.
func (m PodView) hasMark(condition func(GRPCPort) bool) bool {
	return slices.ContainsFunc(m.Hints, condition) ||
		slices.ContainsFunc(m.Endpoints, func(e PodEndpoint) bool { return slices.ContainsFunc(e.Service.Hints, condition) })
}

// DialPorts returns the ports that may be queried by reflection: those marked as gRPC that the
// pod does not declare. A pod that has opted out has none, nor has a HostNetwork pod that has
// not opted in.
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

// WhyNotCollectable says in one phrase why an agent may not query the pod now, "" if it may.
// The agent is on the node; an empty node is any node.
func (m PodView) WhyNotCollectable(node string) string {
	switch {
	case m.Shadowed:
		return "its address is another pod's"
	case m.State != Serving && m.State != OnNotReadyNode:
		return "its pods are " + m.State.String()
	case node != "" && m.Node != node:
		return "its pods are on other nodes"
	case !m.hasDialPorts():
		return m.whyNoDialPorts()
	}
	return ""
}

// whyNoDialPorts says in one phrase why DialPorts returns nothing.
func (m PodView) whyNoDialPorts() string {
	switch {
	case m.CollectOff:
		return "collect is turned off by annotation"
	case len(m.GRPCPorts()) == 0:
		return "no port is marked as gRPC"
	case m.Unready:
		return "pods that are not ready are not asked"
	default:
		return "hostNetwork pods are not asked unless they opt in"
	}
}

// portOf returns the port to which calls of the service go, false if the pod does not serve
// it. Collected are the ports on which the service was collected, sorted.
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

// choosePort returns the port to which calls go if several serve the same: one that the pod's
// annotation names, else one of a Service, else the first. It returns false for no ports.
func (m PodView) choosePort(ports []uint16) (uint16, bool) {
	if len(ports) == 0 {
		return 0, false
	}
	if len(ports) > 1 {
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

// whyUnknown is [Owner.WhyUnknown] for one pod. Known are its collected ports.
func (m PodView) whyUnknown(known []PortInfo) string {
	for _, h := range m.GRPCPorts() {
		if m.isDeclared(h.Port) {
			continue
		}
		i := slices.IndexFunc(known, func(p PortInfo) bool { return p.Port == h.Port })
		if i < 0 {
			return cmp.Or(m.WhyNotCollectable(""), "it has not been asked yet")
		}
		if !known[i].isComplete() {
			return fmt.Sprintf("port %d does not say what it serves (%s)", h.Port, known[i].State)
		}
	}
	return ""
}
