package endpoints

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/nodecache"
)

// A server behind a dual-stack Service may listen in only one IP family. A client's connection in the other family is
// refused, and the client tries the Service's next address. A sidecar accepts both connections, so it must try both
// addresses of an endpoint itself.

// otherAddrs returns the addresses of a Service's pods in the IP family that was not dialed, by pod UID. It omits
// addresses that several pods claim, because gRPC clients reject duplicates.
func otherAddrs(v *nodecache.ServiceView, ipv6 bool) map[string]netip.Addr {
	addrs, previous := map[string]netip.Addr{}, &nodecache.ServiceEndpoint{}
	for i := range v.Endpoints { // sorted by address
		switch e := &v.Endpoints[i]; {
		case len(e.Addrs) == 0 || e.Addr.Is6() == ipv6 || e.Endpoint.Pod == "":
		case e.Addr != previous.Addr:
			addrs[e.Endpoint.Pod], previous = e.Addr, e
		case e.Endpoint.Pod != previous.Endpoint.Pod:
			delete(addrs, previous.Endpoint.Pod)
		}
	}
	if len(v.ClusterIPs) > 1 {
		addUnlistedAddrs(addrs, v, ipv6)
	}
	return addrs
}

// addUnlistedAddrs takes the other address from the pod if no EndpointSlice has it. Each family has its own slices, which
// change one after the other.
func addUnlistedAddrs(addrs map[string]netip.Addr, v *nodecache.ServiceView, ipv6 bool) {
	claimed := make(map[netip.Addr]bool, len(v.Endpoints))
	for i := range v.Endpoints {
		claimed[v.Endpoints[i].Addr] = true
	}
	for i := range v.Endpoints {
		pod := v.Endpoints[i].Pod
		if pod.Pod == nil || pod.Shadowed || addrs[pod.UID].IsValid() {
			continue
		}
		for _, addr := range append([]netip.Addr{pod.Addr}, pod.More...) {
			if addr.IsValid() && addr.Is6() != ipv6 && !claimed[addr] {
				addrs[pod.UID], claimed[addr] = addr, true
			}
		}
	}
}

// AtService returns the endpoint for an address of a Service, with its ClusterIP in the other IP family. v may be nil.
func AtService(v *nodecache.ServiceView, addr netip.AddrPort) Endpoint {
	e := At(addr)
	if v == nil {
		return e
	}
	for _, ip := range v.ClusterIPs {
		if ip.Is6() != addr.Addr().Is6() {
			e.OtherAddr = ip
		}
	}
	return e
}
