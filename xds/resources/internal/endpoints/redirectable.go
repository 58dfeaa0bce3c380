package endpoints

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// PodAddrs returns the plaintext gRPC addresses of an owner's pods. o may be nil. Host-network pods are skipped,
// because other processes also listen on the node's address.
func PodAddrs(o *nodecache.Owner) (addrs []netip.AddrPort) {
	if o == nil {
		return nil
	}
	for _, pod := range o.Pods {
		if pod.Shadowed || pod.HostNetwork || pod.State == nodecache.Absent || !pod.Addr.IsValid() {
			continue
		}
		ports := map[uint16]bool{}
		for i := range pod.Declared {
			ports[pod.Declared[i].Port] = true
		}
		for _, p := range pod.GRPCPorts() {
			ports[p.Port] = true
		}
		if o.Info != nil {
			for _, p := range o.Info.For(pod.Pod) {
				ports[p.Port] = true
			}
		}
		for port := range ports {
			if protocolOf(o, pod, port) != plaintextGRPC {
				continue
			}
			for _, addr := range append(slices.Clone(pod.More), pod.Addr) {
				addrs = append(addrs, netip.AddrPortFrom(addr.Unmap(), port))
			}
		}
	}
	return addrs
}

// ServiceAddrs returns the redirectable addresses of a Service. v may be nil. A port is included if:
//
//   - an endpoint speaks plaintext gRPC and none speaks another protocol;
//   - it has no ready endpoint and is in previous. Otherwise a connection opened just before kube-proxy learns of new
//     endpoints would bypass the sidecar for its lifetime;
//   - it has no ready endpoint, is marked as gRPC, and the Service enables wait-for-ready; or
//   - it has a route and no endpoint speaks TLS. A route without a port applies to the ports marked as HTTP or gRPC.
func (r *Resolver) ServiceAddrs(v *nodecache.ServiceView, routes []*nodecache.Route, previous []netip.AddrPort) (addrs []netip.AddrPort) {
	if v == nil || v.Headless || v.External != "" {
		return nil
	}
	for _, port := range v.Ports {
		grpc, other, ready, routed := false, false, false, hasRoute(v.Key(), port, routes)
		for _, c := range r.candidates(v, port.Port, false, v.IPv6) {
			if c.NotCalled != "" && c.NotCalled != OtherNode || c.podView.Pod == nil {
				continue
			}
			ready = true
			switch protocolOf(c.owner, c.podView, c.Addr.Port()) {
			case plaintextGRPC:
				grpc = true
			case tlsProtocol:
				other, routed = true, false
			case otherProtocol:
				other = true
			}
		}
		waits := v.WaitForReady > 0 && port.IsGRPC()
		for _, ip := range v.ClusterIPs {
			addr := netip.AddrPortFrom(ip.Unmap(), port.Port)
			if grpc && !other || routed || !ready && (waits || slices.Contains(previous, addr)) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}

// hasRoute reports whether a route applies to the port.
func hasRoute(service nodecache.Name, port nodecache.ServicePort, routes []*nodecache.Route) bool {
	return slices.ContainsFunc(routes, func(r *nodecache.Route) bool {
		return slices.ContainsFunc(r.Parents, func(p nodecache.RouteParent) bool {
			if !p.IsService() || p.Name != service {
				return false
			}
			if p.Port != 0 || p.Section != "" {
				return (p.Port == 0 || p.Port == port.Port) && (p.Section == "" || p.Section == port.Name)
			}
			return port.IsGRPC() || isHTTP(port)
		})
	})
}

// isHTTP reports whether a port is marked as plaintext HTTP, using the Kubernetes (KEP-3726) and Istio conventions.
func isHTTP(p nodecache.ServicePort) bool {
	if p.AppProtocol != "" {
		return slices.Contains([]string{"http", "http2", "kubernetes.io/ws"}, p.AppProtocol)
	}
	name, _, _ := strings.Cut(p.Name, "-")
	return name == "http" || name == "http2"
}
