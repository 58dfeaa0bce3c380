package endpoints

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Profile is the sorted list of the gRPC services that a pod serves on a port, without infrastructure services. It is
// [UnknownService] if the pod does not list its services. Pods with equal profiles can receive the same calls.
type Profile []string

// profile returns a candidate's profile. It returns false if the profile is not known yet, or does not matter.
func (c *Candidate) profile() (Profile, bool) {
	switch {
	case c.NotCalled == NoSuchPort:
		return nil, false
	case c.lacks(UnknownService):
		return slices.DeleteFunc(slices.Clone(c.owner.ServicesOn(c.Pod, c.Addr.Port())), nodecache.IsInfrastructure), true
	}
	return Profile{UnknownService}, c.NotCalled == "" && !c.isPending()
}

// isPending reports whether a candidate receives calls, and its pod or its discovery result is about to arrive.
func (c *Candidate) isPending() bool {
	if c.NotCalled != "" || c.lacks(UnknownService) {
		return false
	}
	return c.podView.Pod == nil && c.Pod.UID != "" || c.owner != nil && isUncollected(c.owner)
}

// Profile returns the profile of the oldest candidate that has one, and whether any candidate has a different one.
// Candidates that are not ready count if their services are known, so that readiness does not affect the result.
func (cs Candidates) Profile() (profile Profile, isSplit bool) {
	var oldest *Candidate
	for i := range cs {
		c := &cs[i]
		p, ok := c.profile()
		if !ok {
			continue
		}
		isSplit = isSplit || oldest != nil && !slices.Equal(p, profile)
		if oldest == nil || c.Pod.Created.Before(oldest.Pod.Created) {
			oldest, profile = c, p
		}
	}
	return profile, isSplit
}

// Narrow removes the candidates that lack a service of the profile, and with them the ClusterIP fallback. It does
// nothing if no endpoint would remain.
func (t *Target) Narrow(p Profile) {
	rest := slices.DeleteFunc(slices.Clone(t.Candidates), func(c Candidate) bool { return slices.ContainsFunc(p, c.lacks) })
	if len(rest) < len(t.Candidates) && len(rest.Endpoints("")) > 0 {
		t.Candidates = rest
		t.isNarrowed = true
	}
}

// SplitAddrs returns a Service's addresses whose pods have different profiles. v may be nil. While a pod's discovery is
// pending, the addresses in previous remain split and no address becomes split because of that pod. An ordinary rollout
// therefore does not change the result.
func (r *Resolver) SplitAddrs(v *nodecache.ServiceView, previous []netip.AddrPort) (addrs []netip.AddrPort) {
	if v != nil && len(v.Endpoints) == 0 {
		return previous // open connections keep their pods
	}
	if v == nil || r.hasIdenticalPods(v) {
		return nil
	}
	r, v = r.Condense(v)
	for _, ip := range v.ClusterIPs {
		for _, port := range v.Ports {
			addr, t := netip.AddrPortFrom(ip.Unmap(), port.Port), Target{Port: port.Port}
			r.resolveAddr(&t, addr.Addr(), "")
			_, isSplit := t.Candidates.Profile()
			isPending := slices.ContainsFunc(t.Candidates, func(c Candidate) bool { return c.isPending() })
			if isSplit || isPending && slices.Contains(previous, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}

// hasIdenticalPods is a shortcut for the usual Service, whose endpoints are the pods of one revision.
func (r *Resolver) hasIdenticalPods(v *nodecache.ServiceView) bool {
	first := &v.Endpoints[0]
	for i := range v.Endpoints {
		e := &v.Endpoints[i]
		if e.Pod.Pod == nil || e.Pod.Common != first.Pod.Common || !slices.Equal(e.Slice.Ports, first.Slice.Ports) {
			return false
		}
	}
	o := r.Owner(first.Pod.Owner)
	return o == nil || o.Info == nil || len(o.Info.Variants) == 0
}
