package nodecache

import (
	"cmp"
	"slices"
)

// IsGRPC reports whether the state shows that the port speaks plaintext gRPC.
func (s PortState) IsGRPC() bool {
	return s == PortServes || s == PortEmpty || s == PortNoReflection || s == PortDenied
}

// PortState returns what queries have shown about a port of one of the owner's pods, or "" if nothing. The receiver may
// be nil.
func (o *Owner) PortState(p *Pod, port uint16) PortState {
	if info := o.portInfo(p, port); info != nil {
		return info.State
	}
	if o != nil && slices.Contains(o.silent, port) {
		return PortSilent
	}
	return ""
}

// EarlierPortState returns the state of a port in the latest earlier revision that has one, or "". The receiver may be
// nil.
func (o *Owner) EarlierPortState(port uint16) PortState {
	if o == nil {
		return ""
	}
	return o.earlierStates[port]
}

// silentPorts returns the ports that did not respond to the last queries.
func (r *ownerRecord) silentPorts() []uint16 {
	ports := r.failure.Silent.List()
	if r.info != nil {
		ports = append(ports, r.info.Silent...)
	}
	return ports
}

// earlierPortStates returns the values of [Owner.EarlierPortState]. rec is nil if no pod of the owner has been ready.
// d.mu must be held, at least for reading.
func (d *Directory) earlierPortStates(w Workload, rec *ownerRecord) map[uint16]PortState {
	older := d.olderRecords(w, rec)
	if len(older) == 0 {
		return nil
	}
	states := map[uint16]PortState{}
	for _, o := range older {
		if o.info != nil {
			for p := range o.info.All() {
				states[p.Port] = cmp.Or(states[p.Port], p.State)
			}
		}
		for _, port := range o.silentPorts() {
			states[port] = cmp.Or(states[port], PortSilent)
		}
	}
	return states
}
