package balance

import (
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// A sidecar divides each weight by (active requests + 1)^bias. That reacts to a queue or a hang before any call is
// reported, but also to idle streams. Envoy cannot tell them apart, so the bias is lowered while streams are open.
const (
	// busyBias beats both a lower bias and comparing five pods where calls queue. It applies from a queueing of busyQueueing,
	// or if the pods differ in speed.
	busyBias     = 2.0
	busyQueueing = 0.1
	// Comparing all pods beats any bias if pods pause, or if they have queues and a sidecar has busyCalls in flight at each.
	// With choicesPerPod random choices, one pick in twenty misses the best pod, so that retries still find another.
	busyCalls                 = 0.4
	choicesPerPod, maxChoices = 3, 96
	// A bias is kept for biasTime, because each change updates all sidecars of the namespace.
	biasTime = 5 * time.Minute
	// Streams count as open until the pool has had calls for streamsTime without them.
	streamsTime = 20 * time.Second
	// If all pods are overloaded, a schedule keeps all queues as long as the deadline, and pods waste their time on calls
	// that expire. Two random choices fail a quarter fewer calls. They apply for overloadTime after three quarters of
	// the pods missed between minOverload and maxOverload of their deadlines. A pod that misses more hangs.
	minOverload  = 0.05
	maxOverload  = 0.8
	overloadTime = 10 * time.Second
)

// scheduling is how sidecars use their active requests; see [resources.Steering].
type scheduling struct {
	bias                  float64
	leastBusy, compareAll bool
	choices               uint8
	avoidsLeastRequest    bool
}

var defaultScheduling = scheduling{bias: resources.DefaultBias}

// scheduler chooses a pool's scheduling.
type scheduler struct {
	busyAt, overloadedAt time.Time
	streamsAt            time.Time // when a sidecar last had open streams
	streams              int       // the most that a sidecar had recently
	starvedAt            time.Time // when a trusted pod last got no calls
	// stalledAt is when the pool last had pauses or lasting queues, and calmAt when it had no queues.
	stalledAt, calmAt time.Time
}

// noteStreams records the open streams of a sidecar that has just called the pool.
func (s *scheduler) noteStreams(streams int, now time.Time) {
	isOutdated := now.Sub(s.streamsAt) > streamsTime/2
	if streams > 0 && (streams >= s.streams || isOutdated) {
		s.streams, s.streamsAt = streams, now
	}
}

func (s *scheduler) choose(p *pool, now time.Time) scheduling {
	g, inFlight := p.groups[0], p.load.callsInFlight()
	// With a zone preference, the bias spills calls faster than the agent can, and also while the agent is down.
	if p.zone.level > 0 || g.isBusy(inFlight) {
		s.busyAt = now
	}
	if g.isOverloaded() {
		s.overloadedAt = now
	}
	s.checkOverdue(p, now)
	hasStreams := p.calledAt.Sub(s.streamsAt) < streamsTime
	isStarting := slices.ContainsFunc(g.members, func(m *member) bool { return now.Before(m.slowStartEnd) })
	next := scheduling{bias: resources.DefaultBias, choices: p.published.choices}
	switch {
	case isStarting && (hasStreams || inFlight <= 1):
		next.bias = 0 // the old pods' streams would outweigh the slow start
	case p.overload.IsLimitedWithStreams():
		// Two choices or a high bias would leave a pod with many streams idle. Without a bias, queues would drift apart.
	case now.Sub(s.overloadedAt) < overloadTime:
		return scheduling{bias: p.published.bias, leastBusy: true}
	case hasStreams && now.Sub(s.busyAt) < biasTime:
		// Queues need some bias. With this one, any number of streams has at most the effect that one has by default.
		next.bias = resources.DefaultBias / float64(bits.Len(uint(s.streams)))
	case hasStreams:
		next.bias = 0
	default:
		if now.Sub(s.busyAt) < biasTime {
			next.bias = busyBias
		}
		next.compareAll = s.shouldCompareAll(p, inFlight, now) && p.calledAt.Sub(s.starvedAt) > streamsTime && !isStarting
	}
	// Sidecars reconnect when the number of choices changes, so it is kept while it roughly fits.
	wanted, have := min(choicesPerPod*len(g.members), maxChoices), int(next.choices)
	if next.compareAll && (2*have < wanted || 2*have > 3*wanted) {
		next.choices = uint8(wanted)
	}
	return next
}

// shouldCompareAll reports whether active requests say more about the pods than their weights do.
func (s *scheduler) shouldCompareAll(p *pool, inFlight float64, now time.Time) bool {
	g := p.groups[0]
	hasQueues := g.queueing > busyQueueing
	if !hasQueues || inFlight < max(busyCalls*float64(len(g.members)), 1) || s.calmAt.IsZero() {
		s.calmAt = now
	}
	if now.Sub(s.calmAt) > briefTime || p.pauses.arePresent() && inFlight > 1 {
		s.stalledAt = now
	}
	// A pod that returns errors quickly would attract the calls, and other zones would lose their weights.
	needsWeight := func(m *member) bool {
		errors, _ := m.appliedPenalties()
		return errors > 0 || m.Remote || m.isAlone
	}
	return now.Sub(s.stalledAt) < biasTime && now.Sub(s.overloadedAt) > biasTime && p.shareLimit > maxGain &&
		!slices.ContainsFunc(g.members, needsWeight)
}

// checkOverdue looks after trusted pods that get no calls. Envoy sets a pod's next turn when it picks the pod, so after a
// burst a high bias postpones that turn for long. An update restarts the schedule. Comparing all pods would not.
func (s *scheduler) checkOverdue(p *pool, now time.Time) {
	for _, m := range p.groups[0].members {
		if m.published < 1 || m.picks.overdue < math.Ldexp(overdueSamples, m.picks.restarts) {
			continue
		}
		p.mustPublish = p.mustPublish || p.published.bias > 1
		m.picks.restarts++
		if m.picks.restarts > 1 {
			s.starvedAt = now
		}
	}
}

// isBusy reports whether a sidecar's calls in flight say much about the pods.
func (g *group) isBusy(inFlight float64) bool {
	hasLessCapacity := func(m *member) bool { return m.penalties.speed > minChange && m.suspicion() == 0 }
	isBusy := g.queueing > busyQueueing || slices.ContainsFunc(g.members, hasLessCapacity)
	return isBusy && inFlight > 1 // all that a sequential caller has active at a pick are its streams
}

func (g *group) isOverloaded() bool {
	overloaded := 0
	for _, m := range g.members {
		if p := &m.picks; p.timeouts > minOverload*p.actual && p.timeouts < maxOverload*p.actual {
			overloaded++
		}
	}
	return 4*overloaded > 3*len(g.members)
}
