package balance

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// step is a stage of a demoted pod's recovery.
type step struct {
	weight float64       // 0 means the probe weight
	calls  int           // the number of calls that decide about the next step
	time   time.Duration // the minimum duration
	// tolerance is by how much the pod's share of bad calls may exceed its peers' for it to advance.
	tolerance float64
}

// steps lead from the demotion to the full weight. A pod that is slow because of its load looks healthy while it gets
// few calls, so its weight grows gradually.
var steps = [...]step{
	{calls: 2, time: 2 * time.Second, tolerance: 0.25},
	{weight: 0.15, calls: 4, time: 2 * time.Second, tolerance: 0.05},
	{weight: 0.5, calls: 8, time: 3 * time.Second, tolerance: 0.05},
}

const (
	// At the first step a pod gets probeShare of the pool's calls, which stays out of the callers' 99th percentile. At
	// low rates it gets a call every probeInterval instead, up to maxProbeWeight.
	probeShare     = 0.002
	probeInterval  = 25 * time.Second
	maxProbeWeight = 0.1
	// relapseExcess is by how much a recovering pod's share of bad calls must exceed its peers' to demote it again.
	relapseExcess = 0.3
	// After a relapse, the first step lasts at least minBackoff. Each further relapse doubles that, up to maxBackoff.
	minBackoff, maxBackoff = 10 * time.Second, 5 * time.Minute
	// relapseTime is how long after a pod's recovery another demotion counts as a relapse.
	relapseTime = 5 * time.Minute
	// silenceTime is how long a step lasts without a reported call. No pod stays demoted for lack of evidence.
	silenceTime = 2 * time.Minute
)

// demotion is the state of a demoted member.
type demotion struct {
	callstats.Demotion
	step        int
	probeWeight float64
	notBefore   time.Time // the earliest time of the next step
	heardAt     time.Time // the last reported call, or the start of the step
	peersBefore []sample  // the peers' calls at the start of the first step
}

// demote demotes a member for the evidence in the comparison.
func (p *pool) demote(m *member, c *comparison, now time.Time) {
	if m.relapses++; now.Sub(m.restoredAt) > relapseTime {
		m.relapses = 0
	}
	rate := p.calls() / p.seconds(now)
	share := max(probeShare, 1/(rate*probeInterval.Seconds()))
	d := &demotion{probeWeight: min(share*float64(len(p.healthyPeers(m))), maxProbeWeight)}
	d.Since = now
	d.Reason, d.Pod, d.Peers = c.evidence()
	m.demotion, m.isOutlier, p.demoted = d, false, append(p.demoted, m)
	p.setStep(m, 0, now)
}

// setStep moves a demoted member to a step, or restores it after the last.
func (p *pool) setStep(m *member, i int, now time.Time) {
	p.changed = true
	p.resetLoad()
	d := m.demotion
	if i == len(steps) {
		m.demotion, m.restoredAt, m.earlier = nil, now, slices.Clone(m.samples)
		p.demoted = slices.DeleteFunc(p.demoted, func(other *member) bool { return other == m })
		return
	}
	wait := steps[i].time
	if i == 0 {
		d.peersBefore = p.peersCalls(m, now)
		if m.relapses > 0 {
			wait = min(minBackoff<<min(m.relapses-1, 10), maxBackoff)
		}
	}
	d.step, d.Weight, d.Recovering = i, max(steps[i].weight, d.probeWeight), i > 0
	d.notBefore, d.heardAt, m.samples = now.Add(wait), now, nil
}

// recover moves a demoted member one step forward if its calls are as good as its peers', and back to the first step
// if they are clearly worse.
func (p *pool) recover(m *member, now time.Time) {
	d := m.demotion
	if !m.hasNewCalls {
		if now.Sub(d.heardAt) > silenceTime || d.step == 0 && p.hasNewCalls && p.peersHaveDegraded(m, now) {
			p.setStep(m, d.step+1, now)
		}
		return
	}
	d.heardAt = now
	current, own := steps[d.step], m.samples
	if d.step == 0 {
		own = own[max(len(own)-current.calls, 0):]
	}
	from := min(own[0].end, momentOf(now)-moment(minOutlierTime))
	c := compare(own, samplesSince(p.healthyPeers(m), from), false)
	switch excess := c.pod.badShare() - c.expectedShare; {
	case d.step > 0 && c.pod.bad() >= 2 && excess >= relapseExcess:
		m.relapses++
		d.Reason, d.Pod, d.Peers = c.evidence()
		p.setStep(m, 0, now)
	case c.pod.calls >= current.calls && excess <= current.tolerance && !now.Before(d.notBefore):
		p.setStep(m, d.step+1, now)
	}
}

// peersCalls returns the latest calls of a member's peers.
func (p *pool) peersCalls(m *member, now time.Time) []sample {
	calls := slices.Concat(samplesSince(p.healthyPeers(m), momentOf(now)-moment(minOutlierTime))...)
	return slices.Clone(calls[:min(len(calls), 2*maxSamples)])
}

// peersHaveDegraded reports whether most calls of a demoted member's peers have become bad. They may lack the member's
// capacity, so it must not wait for its backoff or for its rare calls.
func (p *pool) peersHaveDegraded(m *member, now time.Time) bool {
	calls := p.peersCalls(m, now)
	if len(calls) < steps[len(steps)-1].calls {
		return false
	}
	c := compare(calls, [][]sample{m.demotion.peersBefore}, true)
	return c.pod.badShare() >= minBadShare && c.chance() < maxChance
}
