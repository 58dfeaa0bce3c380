package detection

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// BalancesForAll reports whether a port is [Balanceable], and has a detection for [AllClients]. The number of endpoints does
// not matter.
func (ps *Ports) BalancesForAll(s *nodecache.ServiceView, port nodecache.ServicePort) bool {
	return ps.Has(PortOf(s, port.Port), AllClients) && EligibilityOf(ps.dir, s, port) == Balanceable
}

// BalancesForSome reports whether a port is [Balanceable], and has any detection.
func (ps *Ports) BalancesForSome(s *nodecache.ServiceView, port nodecache.ServicePort) bool {
	return ps.hasAnyClient(PortOf(s, port.Port)) && EligibilityOf(ps.dir, s, port) == Balanceable
}

func (ps *Ports) hasAnyClient(p Port) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for k := range ps.byService[p.ServiceName()] {
		if k.port == p {
			return true
		}
	}
	return false
}

// Balanced is a detected port that is load-balanced for a client.
type Balanced struct {
	Port
	Addrs []netip.AddrPort // one for each ClusterIP
}

// BalancedFor returns the ports that the detections of a client and its [Client.Lasting] load-balance on a node, sorted. A
// port needs [HasChoice] only once, so that scaling changes no path.
func (ps *Ports) BalancedFor(client Client, node string) (all []Balanced) {
	clients := map[Port]Client{}
	ps.mu.Lock()
	for _, c := range []Client{client, client.Lasting()} {
		for p := range ps.byClient[c] {
			clients[p] = c
		}
	}
	ps.mu.Unlock()
	ports := slices.SortedFunc(maps.Keys(clients), func(p, q Port) int {
		return cmp.Or(cmp.Compare(p.Namespace, q.Namespace), cmp.Compare(p.Service, q.Service), cmp.Compare(p.Port, q.Port))
	})
	for _, p := range ports {
		s, port := ps.find(p)
		if s == nil || EligibilityOf(ps.dir, s, port) != Balanceable {
			continue
		}
		hadChoice := ps.noteChoice(key{p, clients[p]}, HasChoice(s, port, node))
		if !hadChoice {
			continue
		}
		b := Balanced{Port: p}
		for _, ip := range s.ClusterIPs {
			b.Addrs = append(b.Addrs, netip.AddrPortFrom(ip.Unmap(), p.Port))
		}
		all = append(all, b)
	}
	return all
}

// noteChoice records a result of [HasChoice], and reports whether any result for the detection was true.
func (ps *Ports) noteChoice(k key, hasChoice bool) (hadChoice bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	e, exists := ps.byClient[k.client][k.port]
	if exists && hasChoice && !e.hadChoice {
		e.hadChoice = true
		ps.byClient[k.client][k.port] = e
		ps.version++ // for the state file
	}
	return e.hadChoice
}

// HasChoice reports whether the clients on a node can use two or more endpoints of a port. Otherwise there is nothing to
// balance.
func HasChoice(s *nodecache.ServiceView, port nodecache.ServicePort, node string) bool {
	var first *nodecache.ServiceEndpoint
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		_, hasPort := e.Slice.Target(s.KubeService, port)
		if !hasPort || e.State != nodecache.Serving || (s.Local && nodeOf(e) != node) {
			continue
		}
		if first == nil {
			first = e
		} else if areDifferentServers(first, e) {
			return true
		}
	}
	return false
}

func nodeOf(e *nodecache.ServiceEndpoint) string {
	if e.Pod.Pod != nil {
		return e.Pod.Node
	}
	return e.Node
}

// areDifferentServers does not count a dual-stack server once for each IP family.
func areDifferentServers(a, b *nodecache.ServiceEndpoint) bool {
	return a.Addr != b.Addr && a.Addr.Is4() == b.Addr.Is4()
}
