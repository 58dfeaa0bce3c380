package balance

import (
	"math"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// MaxLoads limits the loads per client that wait for evaluation.
	MaxLoads = 4096
	// maxOutcomes limits the samples that stand for the ended calls of one [Load].
	maxOutcomes = 8
	// Latencies are not estimated while sidecars, which measure them, make measuredShare of a pool's calls.
	measuredShare = 0.2
)

// Load is what a proxyless client reports about its calls to one pod in an interval. It has no methods, statuses or
// durations.
type Load struct {
	Cluster            string
	Addr               netip.Addr // zero if the report names no pod
	End                time.Time
	Interval           time.Duration
	Started, OK, NotOK uint32
	InProgress         uint32 // at End, including streams
	IsRoundRobin       bool   // the client's library has no least request
}

// LoadReports returns the budget for the streams that supply [Balancer.ObserveLoads].
func (b *Balancer) LoadReports() *sampling.LoadReports { return b.budget.LoadReports }

// ObserveLoads records a load report of a pod on this node ("namespace/name"). It does not block.
func (b *Balancer) ObserveLoads(pod string, loads []Load) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.loads[pod] = append(b.loads[pod], loads[:min(len(loads), MaxLoads-len(b.loads[pod]))]...)
	notify.Wake(b.wake)
}

// receiveLoads adds a client's loads to their pools.
func (b *Balancer) receiveLoads(from *client, loads []Load, now time.Time) {
	from.seenAt = now
	lookups := maxLookups
	for i := range loads {
		l := &loads[i]
		p := b.poolOf(from, l.Cluster, &lookups, now)
		if p == nil {
			continue
		}
		if !p.proxyless.hasReports {
			p.proxyless.hasReports = true
			p.mustPublish = p.mustPublish || p.isSteered
		}
		p.proxyless.load.calls += float64(l.OK) + float64(l.NotOK)
		if l.IsRoundRobin || p.published.avoidsLeastRequest {
			p.proxyless.roundRobinInterval = l.Interval
		}
		if !l.Addr.IsValid() {
			p.proxyless.unnamedErrors += float64(l.NotOK)
			p.proxyless.newOutcomes++
		}
		p.proxyless.load.addBusy(from, float64(l.InProgress)*l.Interval.Seconds())
		if m := b.member(p, l.Addr, now); m != nil && len(p.members) > 1 {
			m.proxyless.streams.add(from, l)
			if m.proxyless.streams.areOpen() {
				p.proxyless.streamsAt = now
			}
			p.addLoad(m, l, b.method(p, "outcomes "+l.Cluster), b.method(p, "latencies "+l.Cluster), now)
		}
	}
}

// addLoad turns a load into samples. A cluster is the closest thing to a method that reports have.
func (p *pool) addLoad(m *member, l *Load, outcomes, latencies *method, now time.Time) {
	p.rotate(now)
	m.totals[1].proxyless.Calls += float64(l.OK) + float64(l.NotOK)
	m.totals[1].proxyless.NotOK += float64(l.NotOK)
	latencies.usedAt = now
	in := m.progressOf(outcomes, now)
	in.isCrowded = float64(l.InProgress) > crowdedRatio*outcomes.inProgress.Or(math.Inf(1))
	if l.OK > 0 {
		outcomes.inProgress.Fade(1 - 1/unitSamples)
		outcomes.inProgress.Add(float64(l.InProgress), 1)
	}
	// Least request can send a whole burst of bad requests to one pod, so errors count only in place of its usual calls.
	bad := float64(l.NotOK)
	if l.Interval < time.Second { // a longer report has too many other errors
		bad = min(bad, max(in.usual-float64(l.OK), 1))
	}
	ended := float64(l.OK) + bad
	if hanging := in.countHanging(l, latencies.unit); hanging > 0 {
		bad, ended = hanging, hanging
	}
	samples := min(ended, maxOutcomes)
	for range int(samples) {
		s := sample{end: l.End, outcome: untimed, Weight: sampling.Weight{Calls: ended / samples, Stride: ended / samples}}
		in.errorCredit += bad / ended
		if in.errorCredit > 0.5 {
			s.outcome = Rejected
			in.errorCredit--
		}
		p.addOutcome(m, outcomes, &s, now)
	}
	if latency, ok := in.estimate(l); ok && p.estimatesLatency() {
		s := sample{end: l.End, duration: latency, isEstimate: true, Weight: sampling.Weight{Calls: 1, Stride: 1}}
		c := latencies.add(m, &s, now)
		c.chance[failing], c.chance[rejecting] = 0, 0
		p.proxyless.newLatencies++
		p.zone.add(m, latencies, &s, c)
		m.examples.add(&s, latencies, c)
		p.isUrgent = m.add(&s, latencies, c, 0, &p.falseAlarms) || p.isUrgent
	}
}

// addOutcome adds a sample for the symptom notOK.
func (p *pool) addOutcome(m *member, h *method, s *sample, now time.Time) {
	var c comparison
	c.chance[notOK] = h.add(m, s, now).chance[rejecting]
	if m.isAlone {
		c.chance[notOK] = min(c.chance[notOK], maxOverload) // its past does not excuse that nearly no call is OK
	}
	p.proxyless.newOutcomes++
	if s.outcome != Rejected {
		m.succeededAt = s.end
	}
	p.isUrgent = m.add(s, h, c, 0, &p.falseAlarms) || p.isUrgent
}

// estimatesLatency implements measuredShare.
func (p *pool) estimatesLatency() bool { return p.load.rate() < measuredShare*p.rate() }

// rate returns the calls per second of all clients.
func (p *pool) rate() float64 { return p.load.rate() + p.proxyless.load.rate() }
