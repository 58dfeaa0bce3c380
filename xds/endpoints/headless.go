package endpoints

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Members returns the members of a Service with [nodecache.KubeService.BalancesPods], sorted and without numbers, and
// their rules. Pods that are not ready count, so that the kernel knows an address before DNS returns it.
func (r *Resolver) Members(v *nodecache.ServiceView, routes []*nodecache.Route) (all []redirection.Member, rules []redirection.Destination) {
	ruleOf := map[netip.AddrPort]redirection.Rule{}
	r, v = r.Condense(v)
	for _, port := range v.Ports {
		if !isGRPC(port) {
			continue
		}
		hasRules := needsSidecar(v.KubeService, port, routes)
		for _, ipv6 := range []bool{false, true} {
			for _, c := range r.candidates(v, port.Port, false, ipv6) {
				if c.isMemberOf(v, hasRules) {
					all = append(all, redirection.Member{Addr: c.Addr, Port: port.Port, Pod: c.Pod.UID})
					ruleOf[c.Addr] = redirection.Rule{
						Headless:  true,
						KnownGRPC: c.isKnownGRPC(),
						HasRules:  hasRules || ruleOf[c.Addr].HasRules,
					}
				}
			}
		}
	}
	slices.SortFunc(all, func(a, b redirection.Member) int { return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port)) })
	all = slices.CompactFunc(all, func(a, b redirection.Member) bool { return a.Addr == b.Addr })
	for _, m := range all {
		rules = append(rules, redirection.Destination{Addr: m.Addr, Rule: ruleOf[m.Addr]})
	}
	return all, rules
}

// isMemberOf reports whether the candidate's address is redirected for a headless Service. An EndpointSlice can list any
// address, so it must belong to a pod in the Service's namespace. A terminating pod gets no new proxied connections,
// because they would stay usable after its server has stopped, unless a direct one would skip rules.
func (c *Candidate) isMemberOf(v *nodecache.ServiceView, hasRules bool) bool {
	pod := c.podView
	if pod.Pod == nil || pod.Namespace != v.Namespace || pod.Shadowed || pod.HostNetwork {
		return false
	}
	ownsAddr := pod.Addr == c.Addr.Addr() || slices.Contains(pod.More, c.Addr.Addr())
	isLeaving := (pod.IsTerminating() && !hasRules) || pod.Reason == nodecache.ReasonDeleted
	return ownsAddr && c.Addr.IsValid() && !isLeaving && !c.isExcluded() && c.speaksGRPC()
}

// DialPod makes a cluster for the redirected gRPC calls to a single pod fail like a direct connection; see
// [Settings.IsDialedPod]. The pod's retries, hashing and waiting would prevent that. They are dropped if the pod is a
// member of a headless Service, because they are meant for the calls that name the Service.
func (c *Cluster) DialPod(isMember bool) {
	p := cmp.Or(c.Policy, &nodecache.Policy{})
	choosesPods := p.SetsRetries() || p.WaitForReady > 0 || p.IsHashed() || p.HedgeDelay > 0
	if choosesPods && !isMember {
		return
	}
	c.IsDialedPod = true
	c.Policy = &nodecache.Policy{
		MaxRequests:          p.MaxRequests,
		ConnectTimeout:       p.ConnectTimeout,
		Keepalive:            p.Keepalive,
		LoadShedding:         p.LoadShedding,
		StreamsPerConnection: p.StreamsPerConnection,
	}
}
