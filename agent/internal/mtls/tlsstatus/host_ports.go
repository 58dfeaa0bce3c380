package tlsstatus

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// hostPortStep returns the step for a host port. The node forwards its connections to the application, not the sidecar.
func hostPortStep(pod *nodecache.Pod, p HostPort) mtls.Step {
	cause := fmt.Sprintf("port %d is published as host port %d, whose connections cannot use mTLS", p.Container, p.Host)
	return openPortStep(pod, p.Container, cause, "remove the hostPort and call a Service")
}

// hostPortOf returns the host port that is forwarded to a pod's port.
func (s Sources) hostPortOf(pod *nodecache.Pod, port uint16) (HostPort, bool) {
	if own := s.specOf(pod); own != nil {
		for _, p := range own.hostPorts {
			if p.Container == port {
				return p, true
			}
		}
	}
	return HostPort{}, false
}

// publishes reports whether an address is a host port of the pod.
func (s Sources) publishes(pod *nodecache.Pod, to netip.AddrPort) bool {
	own := s.specOf(pod)
	return own != nil && slices.Contains(own.hostAddrs, to.Addr()) &&
		slices.ContainsFunc(own.hostPorts, func(p HostPort) bool { return p.Host == to.Port() })
}

type publishedPort struct {
	pod string // UID
	HostPort
}

// dialersOf returns the local mTLS pods that have sent data to a host port. The pod behind it may see only the address
// of the node or of its gateway.
func (s Sources) dialersOf(pod *nodecache.Pod, port HostPort) (dialers []*nodecache.Pod) {
	key := publishedPort{pod.UID, port}
	if known, ok := s.dialers[key]; ok {
		return known
	}
	callees, _ := s.Strict.PlaintextCallees() // a partial list is still evidence
	isHostPort := func(c strict.Callee) bool { return c.To.Port() == port.Host && s.publishes(pod, c.To) }
	for uid, own := range callees {
		if r := s.Store.WithUID(uid); r != nil && slices.ContainsFunc(own, isHostPort) {
			dialers = append(dialers, &r.Pod)
		}
	}
	slices.SortFunc(dialers, (*nodecache.Pod).Compare)
	s.dialers[key] = dialers
	return dialers
}

// hostPortObstacle describes a destination that is a host port of a local mTLS pod. Otherwise it is zero.
func (s Sources) hostPortObstacle(c strict.Callee) Obstacle {
	for _, r := range s.Store.LocalPods(func(r *kube.Record) bool { return r.TLS != nodecache.TLSDisabled }) {
		if s.publishes(&r.Pod, c.To) {
			return Obstacle{
				fmt.Sprintf("this is a host port of pod %s, whose connections cannot use mTLS", r),
				"call a Service instead",
			}
		}
	}
	return Obstacle{}
}
