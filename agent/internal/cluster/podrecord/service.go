package podrecord

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxAddresses is how many addresses are read per endpoint. Clients use only the first.
const maxAddresses = 2

// ConvertService returns the cached form of a Service. The result does not alias the argument. Only TCP ports are kept,
// since gRPC requires TCP.
func ConvertService(s *corev1.Service) *nodecache.KubeService {
	out := &nodecache.KubeService{
		UID:       strings.Clone(string(s.UID)),
		Namespace: intern(s.Namespace),
		Name:      strings.Clone(s.Name),
		Type:      intern(string(s.Spec.Type)),
		Selects:   len(s.Spec.Selector) > 0,
		NotReady:  s.Spec.PublishNotReadyAddresses,
		External:  strings.Clone(strings.TrimSuffix(s.Spec.ExternalName, ".")),
		Created:   s.CreationTimestamp.UTC(),
	}
	if out.Type == "" {
		out.Type = string(corev1.ServiceTypeClusterIP)
	}
	ips := s.Spec.ClusterIPs
	if len(ips) == 0 && s.Spec.ClusterIP != "" {
		ips = []string{s.Spec.ClusterIP}
	}
	for _, ip := range ips {
		if ip == corev1.ClusterIPNone {
			out.Headless = true
		} else if a, ok := parseAddr(ip); ok {
			out.ClusterIPs = append(out.ClusterIPs, a)
		}
	}
	if out.UsesKubeProxy() {
		out.Local = ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
		out.ClientIP = s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP
		out.Idled = s.Annotations["idling.alpha.openshift.io/idled-at"] != ""
	}
	if families := s.Spec.IPFamilies; len(families) > 0 {
		out.IPv6 = families[0] == corev1.IPv6Protocol
	} else if len(out.ClusterIPs) > 0 {
		out.IPv6 = out.ClusterIPs[0].Is6()
	}
	for i := range s.Spec.Ports {
		p := &s.Spec.Ports[i]
		if p.Protocol != "" && p.Protocol != corev1.ProtocolTCP || p.Port < 1 || p.Port > 65535 {
			continue
		}
		out.Ports = append(out.Ports, nodecache.ServicePort{Name: intern(p.Name), AppProtocol: intern(ptr.Deref(p.AppProtocol, "")), Port: uint16(p.Port)})
	}
	out.Ports = limitPorts(out.Ports, func(p nodecache.ServicePort) nodecache.ServicePort { return p })
	readGlobal(out, s.Annotations)
	out.Ignored = annotations.Join(annotations.ReadService(out, s))
	return out
}

// ConvertEndpointSlice returns the cached form of an EndpointSlice. The result does not alias the argument. Missing
// conditions get their API defaults, as in kube-proxy.
func ConvertEndpointSlice(s *discoveryv1.EndpointSlice) *nodecache.EndpointSlice {
	out := &nodecache.EndpointSlice{
		UID:       strings.Clone(string(s.UID)),
		Namespace: intern(s.Namespace),
		Name:      strings.Clone(s.Name),
		Service:   intern(s.Labels[discoveryv1.LabelServiceName]),
		AnyPort:   len(s.Ports) == 0,
		Imported:  isImported(s),
	}
	for _, p := range s.Ports {
		switch protocol := ptr.Deref(p.Protocol, ""); {
		case protocol != "" && protocol != corev1.ProtocolTCP:
		case p.Port == nil:
			out.AnyPort = true
		case *p.Port >= 1 && *p.Port <= 65535:
			out.Ports = append(out.Ports, nodecache.EndpointPort{
				Name: intern(ptr.Deref(p.Name, "")), AppProtocol: intern(ptr.Deref(p.AppProtocol, "")), Port: uint16(*p.Port),
			})
		}
	}
	out.Ports = limitPorts(out.Ports, func(p nodecache.EndpointPort) nodecache.ServicePort { return nodecache.ServicePort(p) })
	hints := map[string]*nodecache.TopologyHints{}   // most endpoints share the same hints
	addrs := make([]netip.Addr, 0, len(s.Endpoints)) // one allocation for all endpoints
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		first := len(addrs)
		for _, text := range e.Addresses {
			if a, ok := parseAddr(text); ok && len(addrs) < first+maxAddresses {
				addrs = append(addrs, a)
			}
		}
		if len(addrs) == first {
			continue // the addresses are DNS names
		}
		endpoint := nodecache.Endpoint{
			Addrs: addrs[first:len(addrs):len(addrs)],
			Ready: ptr.Deref(e.Conditions.Ready, true), Serving: ptr.Deref(e.Conditions.Serving, true), Terminating: ptr.Deref(e.Conditions.Terminating, false),
			Node: intern(ptr.Deref(e.NodeName, "")), Hostname: strings.Clone(ptr.Deref(e.Hostname, "")),
			Zone:  intern(validOrEmpty(ptr.Deref(e.Zone, ""), namecheck.IsName)),
			Hints: topologyHints(e.Hints, hints),
		}
		if ref := e.TargetRef; ref != nil && (ref.Kind == "" || ref.Kind == "Pod") {
			endpoint.Pod = strings.Clone(validOrEmpty(string(ref.UID), namecheck.IsID))
		}
		out.Endpoints = append(out.Endpoints, endpoint)
	}
	out.Endpoints = slices.Clip(out.Endpoints)
	return out
}

// limitPorts returns at most [annotations.MaxServicePorts] ports. A Service and its slices list their ports in different
// orders, so the choice depends only on names and protocols.
func limitPorts[P any](ports []P, describe func(P) nodecache.ServicePort) []P {
	if len(ports) <= annotations.MaxServicePorts {
		return ports
	}
	slices.SortFunc(ports, func(a, b P) int {
		switch p, q := describe(a), describe(b); {
		case p.IsGRPC() == q.IsGRPC():
			return strings.Compare(p.Name, q.Name)
		case p.IsGRPC():
			return -1
		}
		return 1
	})
	return slices.Clone(ports[:annotations.MaxServicePorts])
}

// topologyHints returns an endpoint's hints, deduplicated through known.
func topologyHints(h *discoveryv1.EndpointHints, known map[string]*nodecache.TopologyHints) *nodecache.TopologyHints {
	if h == nil || len(h.ForZones)+len(h.ForNodes) == 0 {
		return nil
	}
	out := &nodecache.TopologyHints{}
	for _, z := range h.ForZones {
		out.Zones = append(out.Zones, intern(z.Name))
	}
	for _, n := range h.ForNodes {
		out.Nodes = append(out.Nodes, intern(n.Name))
	}
	key := fmt.Sprint(out.Zones, out.Nodes)
	if known[key] == nil {
		known[key] = out
	}
	return known[key]
}

// intern returns a copy of s that all equal strings share, for as long as one is in use.
func intern(s string) string { return unique.Make(s).Value() }

// readGlobal applies the annotations of Cilium's Cluster Mesh, under their current or deprecated names.
func readGlobal(s *nodecache.KubeService, annotations map[string]string) {
	get := func(name, deprecated string) string {
		return strings.ToLower(cmp.Or(annotations[name], annotations[deprecated]))
	}
	s.Global = get("service.cilium.io/global", "io.cilium/global-service") == "true"
	if !s.Global {
		return
	}
	switch get("service.cilium.io/affinity", "io.cilium/service-affinity") {
	case "local":
		s.ClusterAffinity = nodecache.AffinityLocal
	case "remote":
		s.ClusterAffinity = nodecache.AffinityRemote
	}
}

// isImported reports whether a slice has a label of the Multi-Cluster Services API (KEP-1645).
func isImported(s *discoveryv1.EndpointSlice) bool {
	return s.Labels["multicluster.kubernetes.io/source-cluster"] != "" || s.Labels["multicluster.kubernetes.io/service-name"] != ""
}
