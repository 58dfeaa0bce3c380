package balance

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// Many servers are slow because they get few calls: their code is not compiled yet, their cache is cold, or their batches
// do not fill. Single probes cannot show that. A trial gives a slow pod a real share, in rounds that double in length, for
// as long as the pod improves.
const (
	// trialGain is the penalty per unit of log latency. It applies to a warm-up, and to the first round of other trials.
	// Below 1, the pod is busier than its peers, but its queue still lowers its share.
	trialGain = 0.5
	// A round takes between minRound and maxRound. Trials are at least maxRound apart.
	minRound, maxRound = 3 * time.Second, 30 * time.Second
	// trialBudget is the share of a pool's calls that failed trials may take.
	trialBudget = 0.004
	// minImprovement is the log ratio by which a round must be faster.
	minImprovement = 0.03
	// A pod that is slow from its start keeps its first trial for warmUpTime, even if it does not improve.
	warmUpTime = time.Minute
)

// trial is a period in which a member's latency hardly lowers its weight.
type trial struct {
	startedAt, endsAt time.Time // of the trial, and of the round
	length            time.Duration
	round, before     speed
	penalty           float64 // the limit of the penalties for latency
	// isWarmUp is set for a new pod's first trial, and wasFast once that pod has kept up with its peers for a round.
	isWarmUp, wasFast bool
}

func (m *member) startTrial(length time.Duration, now time.Time) {
	m.trial = &trial{startedAt: now, endsAt: now.Add(length), length: length, before: m.probes}
	m.probes = speed{}
}

// join starts the warm-up of a member that became ready after the pool's first members, or that was created recently.
func (m *member) join(isFirst bool, now time.Time) {
	if !isFirst || now.Sub(m.Pod.Created) < 2*warmUpTime {
		m.startTrial(minRound, now)
		m.trial.isWarmUp = true
		m.slowStartEnd = now.Add(m.SlowStart)
	}
}

// firstRound doubles with each failed trial, since a large cache needs many calls.
func (m *member) firstRound() time.Duration { return minRound << min(m.failedTrials, 3) }

func (m *member) isWarmingUp() bool { return m.trial != nil && m.trial.isWarmUp }

// slowness returns the penalty for latency that applies outside of trials.
func (m *member) slowness() float64 {
	if m.peerFinding.symptom == slow {
		return max(m.penalties.forLatency(), m.penalties.peerFinding)
	}
	return m.penalties.forLatency()
}

// addToTrial adds a call's log latency to the member's trial, or to the probes that the next trial must beat.
func (m *member) addToTrial(log float64, s *sample) {
	log -= m.usual
	switch {
	case m.trial != nil:
		m.trial.round.add(log, s)
	case m.slowness() > 0:
		m.probes.fade(1 - 1/speedSamples)
		m.probes.add(log, s)
	default:
		m.probes = speed{}
	}
}

// hasImproved reports whether the round was faster than the calls before it, by more than chance explains.
func (t *trial) hasImproved(variance float64) bool {
	noise := math.Sqrt(variance * (1/max(t.before.samples(), 1) + 1/max(t.round.samples(), 1)))
	return t.before.log.Or(math.Inf(-1))-t.round.log.Or(math.Inf(1)) > max(2*noise, minImprovement)
}

// trials schedules the trials of a pool's first priority.
type trials struct {
	// waitingSince is when the last trial ended, or when a pod became slow after that.
	waitingSince time.Time
	lastLength   time.Duration
	running      int
}

// update ends and starts trials, and sets their penalties.
func (ts *trials) update(g *group, now time.Time) {
	var usual fading.Mean
	var waiting []*member
	isBusy := false
	for _, m := range g.members {
		usual = usual.Plus(m.speed.log, m.trust)
		if m.trial != nil && !now.Before(m.trial.endsAt) {
			ts.endRound(m, g.variance, now)
		}
		// More calls cannot help a pod that returns errors, and would not reach a pod in another zone.
		canBenefit := m.errorShare() < 0.5 && m.penalties.zone < math.Ln2
		if m.trial == nil && m.slowness() > 2*minChange && canBenefit {
			waiting = append(waiting, m)
		}
		isBusy = isBusy || m.trial != nil && !m.trial.isWarmUp
	}
	if len(waiting) == 0 || isBusy {
		ts.waitingSince = now
	} else {
		ts.start(waiting, len(g.members), now)
	}
	for _, m := range g.members {
		m.usual = usual.Or(0)
		if m.trial == nil {
			continue
		}
		ts.running++
		m.trial.penalty = trialGain * max(m.speed.log.Or(0)-m.usual, 0)
		isLaterRound := !m.trial.isWarmUp && m.trial.length > m.firstRound()
		if isLaterRound || now.Before(m.slowStartEnd) {
			m.trial.penalty = 0
		}
	}
}

// start starts a trial if one is due. Nodes that agree on the slow pods choose the same pod and about the same time, so
// that the pod gets a real share of all calls.
func (ts *trials) start(waiting []*member, members int, now time.Time) {
	m := slices.MinFunc(waiting, func(a, b *member) int { return cmp.Compare(a.failedTrials, b.failedTrials) })
	length := m.firstRound()
	waited := now.Truncate(4 * minRound).Sub(ts.waitingSince)
	share := 0.5 / float64(members-len(waiting)+1) // of a pod that is four times slower
	if waited > maxRound && trialBudget*waited.Seconds() > share*max(length, ts.lastLength).Seconds() {
		m.startTrial(length, now)
	}
}

// endRound starts a trial's next round, or ends the trial.
func (ts *trials) endRound(m *member, variance float64, now time.Time) {
	t := m.trial
	isSlow := m.slowness() > minChange
	inSlowStart := now.Before(m.slowStartEnd)
	mayBeCold := t.isWarmUp && !t.wasFast && now.Sub(m.slowStartEnd) < warmUpTime
	switch {
	case !t.isWarmUp && !isSlow:
		m.trial = nil
	case t.hasImproved(variance) || mayBeCold || inSlowStart:
		keptUp := !isSlow && t.penalty < minChange && t.round.samples() > 3
		if keptUp && !inSlowStart {
			t.wasFast = true
		}
		t.length = min(2*t.length, maxRound)
		t.endsAt = now.Add(t.length)
		t.before, t.round = t.round, speed{}
	case t.isWarmUp:
		m.trial = nil
	default:
		m.trial = nil
		m.failedTrials++
		ts.lastLength = now.Sub(t.startedAt)
		ts.waitingSince = now
	}
}
