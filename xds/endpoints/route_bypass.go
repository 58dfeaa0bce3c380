package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// RouteBypasses returns, for each port of a Service, why the connections that applications open to it skip its routes.
//
// It reads the rule that [Resolver.ServiceDestinations] gives a caller without mTLS on a new node, so the result depends
// neither on the node nor on its history. Detection does not count, because it never starts to apply a route.
func (r *Resolver) RouteBypasses(v *nodecache.ServiceView, routes []*nodecache.Route) map[uint16]routetable.Bypass {
	bypasses := map[uint16]routetable.Bypass{}
	r, v = r.Condense(v)
	for _, port := range v.Ports {
		cs := r.candidates(v, port.Port, false, v.IPv6)
		switch {
		case v.External != "":
			bypasses[port.Port] = routetable.ExternalName
		case v.Headless:
			bypasses[port.Port] = headlessBypass(v, port, cs)
		default:
			rule := Security{}.portRule(v, port, cs, routes, redirection.Rule{})
			bypasses[port.Port] = clusterIPBypass(rule, port, cs)
		}
	}
	return bypasses
}

// clusterIPBypass returns the cause if a port's rule does not lead requests to its routes.
func clusterIPBypass(rule redirection.Rule, port nodecache.ServicePort, cs Candidates) routetable.Bypass {
	isProxied := rule.Proxy == redirection.AllCallers
	hasTLSPod := slices.ContainsFunc(cs, Candidate.speaksTLS)
	isAnyReady := slices.ContainsFunc(cs, func(c Candidate) bool { return c.isReady() })
	switch {
	case slices.ContainsFunc(cs, Candidate.isExcluded):
		return routetable.ExcludedPort
	case hasTLSPod && (!isProxied || !isAnyReady):
		// The port is proxied while no pod is ready, but its clients still send TLS, which the sidecar passes through.
		return routetable.ServesTLS
	case isMarkedTLS(port) && !slices.ContainsFunc(cs, Candidate.speaksGRPC):
		return routetable.MarkedTLS
	case !isProxied:
		return routetable.UnmarkedPort
	}
	return routetable.NoBypass
}

// headlessBypass returns the cause if the pods behind a port do not become [Resolver.Members].
func headlessBypass(v *nodecache.ServiceView, port nodecache.ServicePort, cs Candidates) routetable.Bypass {
	if !isGRPC(port) {
		return routetable.HeadlessWithoutGRPC
	}
	if !v.BalancesPods {
		return routetable.HeadlessWithoutOptIn
	}
	if slices.ContainsFunc(cs, func(c Candidate) bool { return c.isMemberOf(v, true) }) {
		return routetable.NoBypass
	}
	for _, c := range cs {
		switch {
		case c.isExcluded():
			return routetable.ExcludedPort
		case c.speaksTLS():
			return routetable.ServesTLS
		case c.protocol() == otherProtocol:
			return routetable.HeadlessWithoutGRPC
		case c.podView.Pod != nil && c.podView.HostNetwork:
			return routetable.HeadlessOnHostNetwork
		}
	}
	return routetable.NoBypass
}

func (c Candidate) speaksTLS() bool { return c.protocol() == tlsProtocol }

// Callable reports whether routes can send calls to the given port of s, which may be nil.
func Callable(s *nodecache.KubeService, port uint16) bool {
	_, ok := PortOf(s, port)
	return ok
}
