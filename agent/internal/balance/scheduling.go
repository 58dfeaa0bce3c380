package balance

import (
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// A sidecar divides each weight by (active requests + 1)^bias. That reacts to a queue or a hang before any call is
// reported, but also to idle streams, so the right bias depends on the pool.
const (
	// busyBias beats both a lower bias and comparing five pods where calls queue. It applies from a queueing of busyQueueing,
	// or busyCalls in flight per sidecar and pod, or if the pods differ in speed.
	busyBias     = 2.0
	busyQueueing = 0.1
	busyCalls    = 0.7
	// A bias is kept for biasTime, because each change updates all sidecars of the namespace. Only trying again shows
	// whether idle streams remain.
	biasTime = 5 * time.Minute
	// Shares that stay uneven for unevenTime without a bias have another cause, such as pods that serve different methods.
	unevenTime = 20 * time.Second
	// If all pods are overloaded, a schedule keeps all queues as long as the deadline, and pods waste their time on calls
	// that expire. Two random choices fail a quarter fewer calls. They apply for overloadTime after three quarters of
	// the pods missed between minOverload and maxOverload of their deadlines. A pod that misses more hangs.
	minOverload  = 0.05
	maxOverload  = 0.8
	overloadTime = 10 * time.Second
)

// scheduling is how sidecars use their active requests; see [resources.Steering].
type scheduling struct {
	bias      float64
	leastBusy bool
}

var defaultScheduling = scheduling{bias: resources.DefaultBias}

// scheduler chooses a pool's scheduling.
type scheduler struct {
	busyAt, overloadedAt, distortedAt, unevenAt time.Time
	// limit is the highest bias that has not distorted the shares. It applies for biasTime after distortedAt.
	limit float64
}

func (s *scheduler) choose(p *pool, now time.Time) scheduling {
	g, bias := p.groups[0], p.published.bias
	// With a zone preference, the bias spills calls faster than the agent can, and also while the agent is down.
	if p.zone.level > 0 || g.isBusy(p.load.callsInFlight()) {
		s.busyAt = now
	}
	if g.isOverloaded() {
		s.overloadedAt = now
	}
	s.checkDistortion(g, bias, now)
	switch {
	case p.overload.IsLimitedWithStreams():
		// Two choices or a high bias would leave a pod with many streams idle. Without a bias, queues would drift apart.
		return defaultScheduling
	case now.Sub(s.overloadedAt) < overloadTime:
		return scheduling{bias: bias, leastBusy: true}
	case now.Sub(s.distortedAt) < biasTime:
		return scheduling{bias: s.limit}
	case now.Sub(s.busyAt) < biasTime:
		return scheduling{bias: busyBias}
	}
	return defaultScheduling
}

// checkDistortion lowers the limit while the present bias distorts the shares.
func (s *scheduler) checkDistortion(g *group, bias float64, now time.Time) {
	isStarved, isCrowded := g.distortion(now)
	switch {
	case !isStarved && !isCrowded || now.Sub(s.unevenAt) < biasTime || g.members[0].isAlone:
	case bias > 0:
		if s.distortedAt, s.limit = now, 0; bias > resources.DefaultBias && !isCrowded {
			s.limit = resources.DefaultBias
		}
		for _, m := range g.members {
			m.picks = picks{}
		}
	case now.Sub(s.distortedAt) > unevenTime:
		s.distortedAt, s.unevenAt = time.Time{}, now
	}
}

// isBusy reports whether a sidecar's calls in flight say much about the pods.
func (g *group) isBusy(inFlight float64) bool {
	isBusy := g.queueing > busyQueueing || inFlight > busyCalls*float64(len(g.members))
	for _, m := range g.members {
		isBusy = isBusy || m.penalties.speed > minChange && m.suspicion() == 0
	}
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
