package kernel

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// pairsPerStep limits a search to about a quarter of a core, at one step per scanInterval. A time limit would make no
// progress on a busy node.
const pairsPerStep = 40

// connectionSearch finds the connections to an unreachable node that bypass conntrack, and have sent nothing since the
// observer started, such as an idle stream. It tries each local pod with each known port, a step at a time.
type connectionSearch struct {
	pods         []netip.Addr
	destinations []netip.AddrPort
	tried        int // pairs of a destination and a pod
	found        []reset.Connection
}

// newConnectionSearch returns a search between the pods of this node and of another node that satisfy isOld.
func newConnectionSearch(o Options, node string, isOld func(*nodecache.Pod) bool) *connectionSearch {
	oldPodsOn := func(node string) (old []*kube.Record) {
		for _, pod := range o.Store.OnNode(node) {
			if isOld(&pod.Pod) {
				old = append(old, pod)
			}
		}
		return old
	}
	// gRPC connections are the most likely to have long calls, so they come first.
	var first, rest []netip.AddrPort
	for _, pod := range oldPodsOn(node) {
		services := servicesOf(o.Directory, pod)
		grpcPorts, otherPorts := knownPorts(pod, services)
		addrs := slices.Collect(maps.Keys(addresses([]*kube.Record{pod}, true)))
		first = appendDestinations(first, addrs, grpcPorts...)
		rest = appendDestinations(rest, addrs, otherPorts...)
		for _, service := range services {
			for _, port := range service.KubeService.Ports {
				rest = appendDestinations(rest, service.ClusterIPs, port.Port)
			}
		}
	}
	s := &connectionSearch{pods: slices.Collect(maps.Keys(addresses(oldPodsOn(o.Node), false)))}
	seen := map[netip.AddrPort]bool{}
	for _, to := range slices.Concat(first, rest) {
		if !seen[to] {
			seen[to] = true
			s.destinations = append(s.destinations, to)
		}
	}
	return s
}

// knownPorts returns the ports on which a pod is known to accept connections. A port can appear several times.
func knownPorts(pod *kube.Record, services []*nodecache.ServicePorts) (grpc, other []uint16) {
	if pod.TLS != nodecache.TLSDisabled {
		grpc = append(grpc, mtls.Port)
	}
	for _, hint := range pod.Hints {
		grpc = append(grpc, hint.Port)
	}
	for _, declared := range pod.Declared {
		grpc = append(grpc, declared.Port)
	}
	other = slices.Concat(pod.Suggested, pod.Ports)
	for _, service := range services {
		for _, hint := range service.Hints {
			grpc = append(grpc, hint.Port)
		}
		other = append(other, service.Ports...)
	}
	return grpc, other
}

func appendDestinations(all []netip.AddrPort, addrs []netip.Addr, ports ...uint16) []netip.AddrPort {
	for _, addr := range addrs {
		for _, port := range ports {
			all = append(all, netip.AddrPortFrom(addr, port))
		}
	}
	return all
}

func (s *connectionSearch) pairs() int { return len(s.pods) * len(s.destinations) }

func (s *connectionSearch) isDone() bool { return s.tried == s.pairs() }

// step tries the next pairsPerStep pairs.
func (s *connectionSearch) step(sockets podSockets) error {
	end := min(s.tried+pairsPerStep, s.pairs())
	found, err := sockets.Search(func(yield func(netip.Addr, netip.AddrPort) bool) {
		for s.tried < end && yield(s.pods[s.tried%len(s.pods)], s.destinations[s.tried/len(s.pods)]) {
			s.tried++
		}
	})
	s.found = append(s.found, found...)
	return err
}
