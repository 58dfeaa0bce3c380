package balance

import (
	"math"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// membersAge is how long a pool's list of members is used. A call to an unknown address reloads the list after
	// minMembersAge.
	membersAge, minMembersAge = 5 * time.Second, time.Second
	// maxDeparted limits pool.departed.
	maxDeparted = 32
	// maxMethods limits the methods per pool. Each takes as much memory as up to methodSize members.
	maxMethods, methodSize = 64, 6
)

// pool holds the calls of one namespace's clients to one destination.
type pool struct {
	id       resources.PoolID
	members  []*member // by priority
	groups   []*group
	byAddr   map[netip.Addr]*member
	loadedAt time.Time
	// isAdaptive is set if the traffic policy allows steering. Otherwise there are no members, and no calls are reported.
	isAdaptive bool
	// departed has the totals of members that left, by ID. A pod that was briefly not ready gets them back.
	departed map[string]*departure

	methods     map[string]*method
	load        load
	proxyless   proxylessPool
	zone        zonePreference
	periods     [2]time.Time // the starts of member.totals
	calledAt    time.Time
	scheduler   scheduler
	pauses      pauses
	trials      trials
	shareLimit  shareLimit
	falseAlarms falseAlarms
	overload    overload
	spillOver   spillOver

	reviewedAt time.Time
	demoted    int // members
	// newSamples and isUrgent describe what has happened since the last review.
	newSamples float64
	isUrgent   bool

	published              scheduling
	isSteered, mustPublish bool
	updatesPaidAt          time.Time // when the whole updateBurst is available again
	shared                 []Finding
}

func newPool(id resources.PoolID, now time.Time) *pool {
	return &pool{
		id:         id,
		departed:   map[string]*departure{},
		methods:    map[string]*method{},
		periods:    [2]time.Time{now, now},
		calledAt:   now,
		trials:     trials{waitingSince: now},
		shareLimit: shareLimit(math.Inf(1)),
		reviewedAt: now,
		overload:   overload{updatedAt: now},
		published:  defaultScheduling,
	}
}

// name returns the name of the Service or gRPC service.
func (p *pool) name() string {
	if p.id.GRPCService != "" {
		return p.id.GRPCService
	}
	return p.id.Service.String()
}

// size returns the pool's cost towards maxMembers. The pool itself counts as two members.
func (p *pool) size() int { return 2 + len(p.members) + methodSize*len(p.methods) }

// setMembers replaces the members. Those that remain keep their state.
func (p *pool) setMembers(priorities [][]resources.PoolMember, now time.Time) {
	old, oldGroups, oldByAddr := p.members, p.groups, p.byAddr
	p.members, p.groups, p.byAddr = nil, nil, make(map[netip.Addr]*member, len(old))
	p.loadedAt = now
	for i, members := range priorities {
		if i != 1 || len(priorities[0]) > 1 { // a demoted pod that is alone in its priority moves to the next
			p.groups = append(p.groups, &group{})
		}
		g := p.groups[len(p.groups)-1]
		for _, pm := range members {
			m := oldByAddr[pm.Addr]
			if m == nil || m.ID != pm.ID {
				m = newMember(pm)
				m.join(len(old) == 0, now)
				if d := p.departed[pm.ID]; d != nil {
					m.totals = d.totals
				}
				delete(p.departed, pm.ID)
			}
			m.PoolMember = pm
			m.priority = i
			m.isAlone = i == 0 && len(members) == 1
			if len(p.groups) > 1 { // it gets no calls
				m.trial = nil
			}
			p.members = append(p.members, m)
			g.members = append(g.members, m)
			p.byAddr[pm.Addr] = m
		}
	}
	for i := range min(len(oldGroups), len(p.groups)) {
		p.groups[i].queueing = oldGroups[i].queueing
	}
	for _, m := range old {
		if p.byAddr[m.Addr] == m {
			continue
		}
		if len(p.departed) < maxDeparted {
			p.departed[m.ID] = &departure{member: m.PoolMember, totals: m.totals, leftAt: now}
		}
		p.mustPublish = p.mustPublish || m.published < 1 || m.proxyless.applied > 0
		*m = member{trust: m.trust} // records still refer to it
	}
}

// add adds a call to a member.
func (p *pool) add(from *sidecar, m *member, h *method, s *sample, now time.Time) {
	p.rotate(now)
	if s.outcome == Neutral || s.outcome == RateLimited {
		m.totals[1].add(s)
		m.isRateLimited = m.isRateLimited || s.outcome == RateLimited
		return
	}
	c := h.add(m, s, now)
	s.settleExpiry(&c)
	m.totals[1].add(s)
	p.newSamples += s.Samples()
	m.picks.add(s)
	m.examples.add(s, h, c)
	p.load.add(from, s)
	p.pauses.add(m, s, c)
	p.zone.add(m, h, s, c)
	unreported := m.published * p.load.rate() / float64(len(p.groups[0].members)) * sampling.FlushInterval.Seconds()
	p.isUrgent = m.add(s, h, c, unreported, &p.falseAlarms) || p.isUrgent
}
