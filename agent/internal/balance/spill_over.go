package balance

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// spillTime is how long the other zones get their share of the calls before any are shed.
	spillTime = 2 * sampling.FlushInterval
	// returnTime is how long the preferred pods must cope with nearly all calls before they get all of them again.
	returnTime = 30 * time.Second
)

// spillOver uses all zones before a pool sheds calls. A pool with priorities is treated as if it had the locality policy
// auto, so that [zonePreference] moves the calls back as far as the preferred pods can take them.
type spillOver struct {
	isMerged            bool // the priorities
	neededAt, settlesAt time.Time
}

func (b *Balancer) updateSpillOver(p *pool, isNeeded bool, now time.Time) {
	s := &p.spillOver
	if isNeeded || p.zone.isSpilling && now.Sub(p.calledAt) < returnTime {
		s.neededAt = now
	}
	merge := s.isMerged && p.overload.Enabled && now.Sub(s.neededAt) < returnTime
	if p.zone.isSuspended = isNeeded; isNeeded {
		merge = merge || slices.ContainsFunc(p.members, func(m *member) bool { return m.priority > 0 && !m.Standby })
		if merge != s.isMerged || p.zone.level > zoneReserve {
			s.settlesAt, p.isUrgent = now.Add(spillTime), true
		}
	}
	if merge != s.isMerged {
		s.isMerged, p.mustPublish, p.isUrgent = merge, true, true
		b.refresh(p, now)
	}
}

// apply returns the members by their effective priority.
func (s *spillOver) apply(priorities [][]resources.PoolMember) [][]resources.PoolMember {
	if !s.isMerged || len(priorities) < 2 {
		return priorities
	}
	merged := [][]resources.PoolMember{slices.Clone(priorities[0])}
	for _, members := range priorities[1:] {
		if members[0].Standby {
			merged = append(merged, members)
			continue
		}
		for _, m := range members {
			m.Remote = true
			merged[0] = append(merged[0], m)
		}
	}
	return merged
}
