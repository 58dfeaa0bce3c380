package endpoints

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// Security is what redirection needs to know about certificates and authorization. The zero value means that all pods
// have certificates, and that there are no policies.
type Security struct {
	// UncertifiedSince is the time since which new pods may lack a certificate.
	UncertifiedSince time.Time
	// HasMethodRules reports whether a policy that targets the pod has a rule for gRPC methods. It may be nil.
	HasMethodRules func(*nodecache.Pod) bool
}

// PodDestinations returns the rules for the addresses of a pod, ready or not. o may be nil. There is nothing to balance,
// so only callers that use mTLS are redirected. Host-network pods are skipped, because other processes also listen on
// the node's address.
func (s Security) PodDestinations(o *nodecache.Owner, pod nodecache.PodView) (all []redirection.Destination) {
	if pod.Shadowed || pod.HostNetwork || !pod.Addr.IsValid() {
		return nil
	}
	tunnels := acceptedTunnelPorts(o, pod)
	for _, port := range knownPorts(o, pod) {
		rule := s.podRule(pod, port, protocolOf(o, pod, port), slices.Contains(tunnels, port))
		rule.KnownGRPC = rule.Proxy != redirection.NoCallers && isKnownGRPC(o, pod, port)
		if rule == (redirection.Rule{}) || pod.Excludes(port) {
			continue
		}
		for _, addr := range append(slices.Clone(pod.More), pod.Addr) {
			all = append(all, redirection.Destination{Addr: netip.AddrPortFrom(addr.Unmap(), port), Rule: rule})
		}
	}
	return all
}

// knownPorts returns the inbound ports of a pod and its other ports that may speak gRPC, sorted.
func knownPorts(o *nodecache.Owner, pod nodecache.PodView) []uint16 {
	ports := pod.InboundPorts()
	for _, d := range pod.Declared {
		ports = append(ports, d.Port)
	}
	for _, p := range pod.GRPCPorts() {
		ports = append(ports, p.Port)
	}
	if o != nil && o.Info != nil {
		for _, p := range o.Info.For(pod.Pod) {
			ports = append(ports, p.Port)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// podRule returns the rule for a pod's port. gRPC is proxied if a tunnel is impossible, or would hide the methods from
// an authorization policy. The sidecar would keep a proxied connection usable after the server has stopped, so a
// terminating pod gets no new ones. An identity port is always proxied, however late the client sends its first bytes.
func (s Security) podRule(pod nodecache.PodView, port uint16, p protocol, acceptsTunnel bool) (rule redirection.Rule) {
	callers, requiresHTTP := s.tlsCallers(pod.Pod, port), pod.RequiresHTTP(port)
	speaksGRPC := p == plaintextGRPC || p == likelyGRPC
	if acceptsTunnel && !requiresHTTP && (!speaksGRPC || s.HasMethodRules == nil || !s.HasMethodRules(pod.Pod)) {
		rule.Tunnel = callers
	}
	switch {
	case !speaksGRPC && !requiresHTTP:
	case pod.IsTerminating() && callers == redirection.CapableCallers:
		rule.Refuse = redirection.StrictCallers // the others may use plaintext
	case pod.IsTerminating():
		rule.Refuse = callers
	case requiresHTTP:
		rule.Proxy, rule.NeedsDetection, rule.Routed = callers, p == tlsProtocol, true
	default:
		rule.Proxy, rule.NeedsDetection = callers, p == likelyGRPC
	}
	return rule
}

// tlsCallers returns the callers that must not reach a pod's port in plaintext.
func (s Security) tlsCallers(pod *nodecache.Pod, port uint16) redirection.Callers {
	switch {
	case pod.RefusesPlaintext(port):
		return redirection.TLSCallers
	case pod.TLS != nodecache.TLSDisabled && isCertified(pod, s.UncertifiedSince):
		return redirection.CapableCallers
	}
	return redirection.StrictCallers
}

// Detected lists a Service's ports for [redirection.Rule.Detected] and [redirection.Rule.DetectedForSome].
type Detected struct{ ForAll, ForSome []uint16 }

// ServiceDestinations returns the rules for the addresses of a Service. v may be nil. previous is the last result.
func (r *Resolver) ServiceDestinations(
	s Security, v *nodecache.ServiceView, routes []*nodecache.Route, previous []redirection.Destination, detected Detected,
) (all []redirection.Destination) {
	if v == nil || v.Headless || v.External != "" {
		return nil
	}
	r, v = r.Condense(v)
	for _, port := range v.Ports {
		cs := r.candidates(v, port.Port, false, v.IPv6)
		for _, ip := range v.ClusterIPs {
			d := redirection.Destination{Addr: netip.AddrPortFrom(ip.Unmap(), port.Port)}
			if i := slices.IndexFunc(previous, func(p redirection.Destination) bool { return p.Addr == d.Addr }); i >= 0 {
				d.Rule = previous[i].Rule
				// Detection must not affect other callers.
				d.Detected = false
				d.DetectedForSome = false
			}
			d.Rule = s.portRule(v, port, cs, routes, d.Rule)
			d.KnownGRPC = d.Proxy != redirection.NoCallers && cs.areKnownGRPC()
			if d.Proxy == redirection.NoCallers {
				d.Detected = slices.Contains(detected.ForAll, port.Port)
				d.DetectedForSome = !d.Detected && slices.Contains(detected.ForSome, port.Port)
			}
			if d.Rule != (redirection.Rule{}) {
				all = append(all, d)
			}
		}
	}
	return all
}

// portRule returns the rule for a port of a Service with a ClusterIP. [Resolver.RouteBypasses] reads it too.
func (s Security) portRule(
	v *nodecache.ServiceView, port nodecache.ServicePort, cs Candidates, routes []*nodecache.Route, previous redirection.Rule,
) redirection.Rule {
	if port.DeclaresOtherProtocol() && cs.hasReadyWithoutPod() {
		previous.Proxy = redirection.NoCallers // no query can correct the previous rule
	}
	rule := s.serviceRule(cs, hasRoute(v.KubeService, port, routes), isGRPC(port), v.WaitForReady > 0, previous)
	if rule.Proxy == redirection.AllCallers && !rule.NeedsDetection && needsSidecar(v.KubeService, port, routes) {
		rule.Routed = true
	}
	return forOtherClusters(rule, v, port, cs)
}

// needsSidecar reports whether the calls of some namespace to a proxied port must never go to the dialed address, not even
// while the agent is down.
func needsSidecar(service *nodecache.KubeService, port nodecache.ServicePort, routes []*nodecache.Route) bool {
	hasRules := slices.ContainsFunc(routes, func(r *nodecache.Route) bool { return routetable.Applies(r, service.Key(), port) })
	return model.Call{IsRedirected: true, HasRules: hasRules}.WithoutAgent() != model.Original
}

// serviceRule returns the rule for a Service port that no endpoint excludes. All callers are proxied if:
//
//   - the port has a route, and no endpoint speaks TLS;
//   - an endpoint speaks plaintext gRPC, and none speaks another protocol; or
//   - no ready endpoint has a known pod, and the port was proxied before or is expected to speak gRPC.
//
// Otherwise mTLS callers are proxied to identity ports, and tunneled to other ports if possible. While these ports have
// no ready endpoint, connections are refused, as by kube-proxy.
// In both cases, a connection that is opened just before the agent learns of a new endpoint would otherwise bypass the
// sidecar for its lifetime.
func (s Security) serviceRule(cs Candidates, routed, markedGRPC, waits bool, previous redirection.Rule) redirection.Rule {
	seen, isReady := map[protocol]bool{}, false
	for i := range cs {
		c := &cs[i]
		if c.isExcluded() {
			return redirection.Rule{}
		}
		if isReady = isReady || c.isReady(); c.isReady() && c.podView.Pod != nil {
			seen[c.protocol()] = true
		}
	}
	proxy, onlyGRPC := redirection.Rule{Proxy: redirection.AllCallers}, !seen[tlsProtocol] && !seen[otherProtocol]
	identityCallers := s.identityCallers(cs)
	proxy.Routed = identityCallers != redirection.NoCallers // a silent client cannot fall back to a tunnel
	switch {
	case routed && !seen[tlsProtocol]:
		proxy.Routed = true
	case seen[plaintextGRPC] && onlyGRPC, len(seen) == 0 && markedGRPC && waits:
	case seen[likelyGRPC] && onlyGRPC:
		proxy.NeedsDetection = true
	case len(seen) == 0 && previous.Proxy == redirection.AllCallers:
		proxy.NeedsDetection = previous.NeedsDetection
	case cs.hasOnlyUnknownPods() && previous.Tunnel == redirection.TLSCallers,
		cs.hasOnlyUnknownPods() && previous.Proxy == redirection.TLSCallers && previous.Routed:
		return previous // their predecessors were strict
	case len(seen) == 0 && (markedGRPC || slices.ContainsFunc(cs, Candidate.speaksGRPC)):
		proxy.NeedsDetection = true
	case identityCallers != redirection.NoCallers:
		proxy.Proxy, proxy.NeedsDetection = max(identityCallers, s.TunnelCallers(cs)), seen[tlsProtocol]
	case isReady:
		return redirection.Rule{Tunnel: s.TunnelCallers(cs)}
	case previous != redirection.Rule{}, slices.ContainsFunc(cs, Candidate.acceptsTunnel),
		slices.ContainsFunc(cs, Candidate.requiresHTTP):
		return redirection.Rule{Refuse: redirection.CapableCallers}
	default:
		return redirection.Rule{}
	}
	return proxy
}

// identityCallers returns the callers that must be proxied, because the port is an identity port of a ready endpoint.
func (s Security) identityCallers(cs Candidates) (callers redirection.Callers) {
	for i := range cs {
		if c := &cs[i]; c.isReady() && c.requiresHTTP() {
			callers = max(callers, s.tlsCallers(c.Pod, c.Addr.Port()))
		}
	}
	return callers
}

func (c Candidate) requiresHTTP() bool {
	return c.podView.Pod != nil && c.NotCalled != NoSuchPort && c.podView.RequiresHTTP(c.Addr.Port())
}

// hasReadyWithoutPod reports whether a ready endpoint refers to no pod in this cluster.
func (cs Candidates) hasReadyWithoutPod() bool {
	return slices.ContainsFunc(cs, func(c Candidate) bool { return c.isReady() && c.Pod.UID == "" })
}

// speaksGRPC reports whether the candidate's pod, ready or not, is expected to speak plaintext gRPC.
func (c Candidate) speaksGRPC() bool {
	p := c.protocol()
	return p == plaintextGRPC || p == likelyGRPC
}

// areKnownGRPC reports whether there are ready pods, and all of them are known to speak gRPC. Ready endpoints whose pod
// the agent has not seen yet do not count.
func (cs Candidates) areKnownGRPC() (known bool) {
	for i := range cs {
		c := &cs[i]
		if !c.isReady() || c.IsPodUnknown() {
			continue
		}
		if !c.isKnownGRPC() {
			return false
		}
		known = true
	}
	return known
}

func (c *Candidate) isKnownGRPC() bool {
	return c.podView.Pod != nil && c.NotCalled != NoSuchPort && isKnownGRPC(c.owner, c.podView, c.Addr.Port())
}

func (c *Candidate) protocol() protocol {
	if c.podView.Pod == nil || c.NotCalled == NoSuchPort {
		return unknownProtocol
	}
	return protocolOf(c.owner, c.podView, c.Addr.Port())
}

func (c Candidate) isExcluded() bool {
	return c.NotCalled != NoSuchPort && c.Pod.Excludes(c.Addr.Port())
}

// isReady reports whether the candidate receives calls, on some node.
func (c *Candidate) isReady() bool { return c.NotCalled == "" || c.NotCalled == OtherNode }

// hasRoute reports whether a route is a reason to proxy the port. A route without a port is one for the ports marked as HTTP
// or gRPC. It is also one for a Service's only port, unless that has another appProtocol.
func hasRoute(service *nodecache.KubeService, port nodecache.ServicePort, routes []*nodecache.Route) bool {
	isImplied := isGRPC(port) || port.IsHTTP() || len(service.Ports) == 1 && port.AppProtocol == ""
	return slices.ContainsFunc(routes, func(r *nodecache.Route) bool {
		return slices.ContainsFunc(r.Parents, func(p nodecache.RouteParent) bool {
			isNamed := p.Port != 0 || p.Section != ""
			return p.Selects(service.Key(), port) && (isNamed || isImplied)
		})
	})
}

// isGRPC reports whether a port is marked as gRPC, and its appProtocol does not contradict its name.
func isGRPC(p nodecache.ServicePort) bool { return p.IsGRPC() && !p.DeclaresOtherProtocol() }
