package balance

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// servingTime is how long an endpoint without a pod counts as serving after its latest call.
const servingTime = 10 * time.Second

// departure is a pod that has calls, but is not a member of their pool. It can keep getting calls: sidecars use unready and
// terminating pods if there are no others.
type departure struct {
	member resources.PoolMember
	totals [2]totals
	leftAt time.Time
	// calledAt is the start of the latest call that began after leftAt, or zero.
	calledAt time.Time
}

// addToDeparted adds a call to an address that is not a member's. It counts only in reports.
func (b *Balancer) addToDeparted(p *pool, addr netip.Addr, s *sample, now time.Time) {
	p.rotate(now)
	d := b.departureAt(p, addr)
	if d == nil {
		return
	}
	d.totals[1].add(s)
	if start := s.end.Add(-s.duration); start.After(d.leftAt) {
		d.calledAt = start
	}
}

// departureAt returns the departure at an address, which it adds for a known pod. It returns nil if there is no room.
func (b *Balancer) departureAt(p *pool, addr netip.Addr) *departure {
	pod := b.podAt(addr)
	if pod == nil {
		for _, d := range p.departed {
			if d.member.Addr == addr {
				return d
			}
		}
		return nil
	}
	if p.departed[pod.UID] == nil && len(p.departed) < maxDeparted {
		p.departed[pod.UID] = &departure{member: resources.PoolMember{ID: pod.UID, Addr: addr, Pod: pod}}
	}
	return p.departed[pod.UID]
}

func (b *Balancer) podAt(addr netip.Addr) *nodecache.Pod {
	if b.o.PodAt == nil {
		return nil
	}
	return b.o.PodAt(addr)
}

// reportDeparted returns the departed members that have calls, sorted by ID.
func (b *Balancer) reportDeparted(p *pool, now time.Time) (pods []callstats.PoolPod) {
	for _, id := range slices.Sorted(maps.Keys(p.departed)) {
		if d := p.departed[id]; d.totals[0].all()+d.totals[1].all() > 0 {
			pod := reportMember(d.member, d.totals)
			pod.Absence = d.absence(b.podAt(d.member.Addr), now)
			pods = append(pods, pod)
		}
	}
	return pods
}

// absence returns [callstats.PoolPod.Absence]. current is the pod that has the address now, or nil.
func (d *departure) absence(current *nodecache.Pod, now time.Time) callstats.Absence {
	exists := current != nil && current.UID == d.member.ID
	switch {
	case exists && (current.State == nodecache.Draining || current.Reason == kube.ReasonTerminating):
		return callstats.AbsenceTerminating
	case exists && current.State != nodecache.Serving:
		return callstats.AbsenceUnready
	case exists && now.Sub(d.calledAt) < time.Minute, now.Sub(d.calledAt) < servingTime:
		return callstats.AbsenceUnlisted
	}
	return callstats.AbsenceRemoved
}
