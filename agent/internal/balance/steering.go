package balance

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// Every change of a weight is an xDS update for all clients of the pool.
const (
	// minChange is the log ratio by which a weight must change. Low weights move few calls, so that grows by
	// changePerPenalty.
	minChange        = 0.2
	changePerPenalty = 0.1
	// A pool can be updated updateBurst times in a row, as when a fault begins, and then once per updateInterval.
	updateBurst    = 10
	updateInterval = 500 * time.Millisecond
	// minWeight is the lowest weight that the compiler renders.
	minWeight = 1e-6
)

// target returns the member's share relative to a full one, and the weight that gives it that share. They differ
// because the bias favors a pod that has few active requests because it gets few calls. active is the number of
// requests that a sidecar has at a pod with a full share. For speed, that feedback is welcome.
func (m *member) target(s scheduling, active float64) (share, weight float64) {
	if m.weight > 1-minChange/2 || s.leastBusy && m.weight > resources.ComparedWeight {
		return 1, 1
	}
	if active == 0 || s.leastBusy {
		return m.weight, m.weight
	}
	errors, latency := m.appliedPenalties()
	penalty := max(errors, latency-maxSpeedPenalty) + m.penalties.zone
	own := active * max(factorOf(penalty), m.weight)
	return m.weight, max(m.weight*math.Pow((own+1)/(active+1), s.bias), minWeight)
}

// isStale reports whether the clients' weight differs enough from the target.
func (m *member) isStale(s scheduling, active float64) bool {
	_, weight := m.target(s, active)
	return weight != m.configured && (m.weight == 1 ||
		math.Abs(math.Log(weight/m.configured)) > minChange-changePerPenalty*math.Log(max(weight, m.configured)))
}

// activePerPod estimates a sidecar's active requests at a pod with a full weight when its turn comes, which is half a
// request below the mean.
func (p *pool) activePerPod() float64 {
	pods := 0.0
	for _, m := range p.groups[0].members {
		pods += m.weight
	}
	return max(p.load.callsInFlight()/pods-0.5, 0)
}

// steer returns the pool's steering, which is nil for the default, if it must be published now.
func (p *pool) steer(now time.Time) (_ *resources.Steering, ok bool) {
	s, active := defaultScheduling, 0.0
	if len(p.members) > 1 {
		s, active = p.scheduler.choose(p, now), p.activePerPod()
		s.avoidsLeastRequest = p.proxyless.avoidsLeastRequest(now)
	}
	isStale := p.mustPublish || s != p.published
	for _, m := range p.members {
		isStale = isStale || m.isStale(s, active)
	}
	backlog := max(p.updatesPaidAt.Sub(now), 0)
	if !isStale || backlog > updateBurst*updateInterval {
		p.mustPublish = isStale
		return nil, false
	}
	p.published, p.mustPublish, p.updatesPaidAt = s, false, now.Add(backlog+updateInterval)
	steering := &resources.Steering{
		Bias: s.bias, LeastBusy: s.leastBusy, CompareAll: s.compareAll, Choices: s.choices, SpillOver: p.spillOver.isMerged,
		Proxyless: p.proxyless.steering(p.members), AvoidLeastRequest: s.avoidsLeastRequest,
	}
	for _, m := range p.members {
		if m.published, m.configured = m.target(s, active); m.published < 1 {
			steering.Adjustments = append(steering.Adjustments,
				resources.Adjustment{Member: m.PoolMember, Weight: m.configured, Demoted: m.isDemoted()})
		}
	}
	p.isSteered = s != defaultScheduling || steering.SpillOver || len(steering.Adjustments) > 0 ||
		p.proxyless.isUneven || p.proxyless.doubt.isSet
	if !p.isSteered {
		return nil, true
	}
	return steering, true
}
