package tlsstatus

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/nodecache"
)

// doubtPeriod is how long missing evidence affects a pod's status.
const doubtPeriod = 24 * time.Hour

// PruneCallees deletes the kernel's records that cannot affect the status, until ctx is canceled.
func (s Sources) PruneCallees(ctx context.Context) { s.Strict.PruneCallees(ctx, s.isRelevant) }

// isRelevant reports whether a record can affect the status of the pod.
func (s Sources) isRelevant(from *nodecache.Pod, c strict.Callee) bool {
	addr := c.To.Addr()
	if _, isService := s.Directory.ServiceAt(addr); isService || isLateStart(c) || len(s.Store.AllAt(addr)) > 0 {
		return true
	}
	former, isCertain := s.Store.FormerlyAt(addr, c.Last)
	// The store may not have a new pod yet.
	return former != nil || mayBePod(from, c) && (!isCertain || time.Since(c.Last) < 5*time.Minute)
}

// isLateStart reports whether a record says that recording began recently, while the pod was already running.
func isLateStart(c strict.Callee) bool { return c.To.Port() == 0 && time.Since(c.Last) < doubtPeriod }

// mayBePod reports whether a record is recent and its address may be in the pod range. The agent does not know that
// range, so it assumes the caller's /8, or its /32 for IPv6.
func mayBePod(from *nodecache.Pod, c strict.Callee) bool {
	isNear := func(own netip.Addr) bool { return netip.PrefixFrom(own, own.BitLen()/4).Contains(c.To.Addr()) }
	return time.Since(c.Last) < doubtPeriod && (isNear(from.Addr) || slices.ContainsFunc(from.More, isNear))
}

// addressObstacle describes a destination without targets. It is zero unless an unidentified pod may have been reached.
func (s Sources) addressObstacle(from *nodecache.Pod, c strict.Callee) Obstacle {
	addr := c.To.Addr()
	_, isService := s.Directory.ServiceAt(addr)
	former, isCertain := s.Store.FormerlyAt(addr, c.Last)
	switch {
	case isService, former != nil:
	case len(s.hostPodsAt(addr)) > 0:
		return Obstacle{"this is a node's address, which host-network pods share", "call a pod with mTLS by its pod IP or ClusterIP"}
	case !isCertain && mayBePod(from, c):
		return Obstacle{"the address may have belonged to a deleted pod", "check that the pod's replacements use mTLS"}
	}
	return Obstacle{}
}

func (s Sources) hostPodsAt(addr netip.Addr) []*kube.Record {
	return slices.DeleteFunc(s.Store.AllAt(addr), func(r *kube.Record) bool { return !r.HostNetwork })
}

// declares reports whether a pod or its Services declare a port. Without mTLS, only gRPC container ports are known.
func declares(pod nodecache.PodView, port uint16) bool {
	ports := slices.Concat(pod.Ports, pod.Suggested)
	for _, p := range pod.Hints {
		ports = append(ports, p.Port)
	}
	for _, d := range pod.Declared {
		ports = append(ports, d.Port)
	}
	for _, e := range pod.Endpoints {
		ports = append(ports, e.Service.Ports...)
	}
	return slices.Contains(ports, port)
}
