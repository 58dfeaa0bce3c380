package shedding

import (
	"math"
	"net/netip"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

const (
	// The measurements fade over pressureSeconds or pressureSamples, whichever takes longer.
	pressureSeconds, pressureSamples = 0.4, 5.0
	// The usual latency falls within usualFall seconds, and rises within usualRise seconds.
	usualFall, usualRise = 3.0, 300.0
	// maxJudgedPods limits pressure.byPod.
	maxJudgedPods = 32
)

// A pool is overloaded if minExpired of its calls miss their deadline, and minSlowPods of its pods need over half of that
// deadline. Unless collapseShare of the calls expire, the latency must also be minRise times the usual latency. Unless
// nearlyAll calls expire, there must have been a queue: as it grew, minExpired of the calls succeeded late. Calls that hang
// expire without that.
const (
	minExpired, collapseShare, nearlyAll = 0.05, 0.5, 0.95
	minSlowPods                          = 0.8
	minRise                              = 1.5
)

const (
	// targetUsage is the share of their deadlines that calls should use, as a power mean with usageExponent. That mean
	// follows the slowest calls and the shortest deadlines, but needs fewer samples than a percentile.
	targetUsage, usageExponent = 0.5, 4
	// Below shortQueue of the deadline, or usualMargin times the usual latency, there is no queue to remove.
	shortQueue, usualMargin = 0.15, 1.25
)

// pressure measures how close a pool's unary calls come to their deadlines. Times are logarithms of seconds.
//
// Calls that skip the queue would hide it, so a call counts less the further it stays below shortQueue.
type pressure struct {
	latency  fading.Mean
	byPod    map[netip.Addr]fading.Mean // latency; nil while hardly any calls expire
	usage    fading.Mean                // see targetUsage
	deadline fading.Mean                // of the calls that dominate usage
	expired  fading.Mean
	// lost and late are the shares of all calls that expired, and that succeeded after half of their deadline.
	lost, late fading.Mean
	hadQueue   bool // since calls began to expire
	// usual is the latency without a queue in seconds, or 0 if it is unknown.
	usual               float64
	samples, newSamples float64
}

func (p *pressure) add(c *Call) {
	used := c.usedDeadline()
	latency, usage := c.logLatency(), math.Pow(used, usageExponent)
	relevance := max(math.Pow(min(used/shortQueue, 1), 2), 0.01)
	p.latency.Add(latency, relevance*c.Calls)
	p.usage.Add(usage, relevance*c.Calls)
	p.expired.Count(c.hasExpired(), relevance*c.Calls)
	p.deadline.Add(math.Log(c.Deadline.Seconds()), usage*c.Calls)
	p.lost.Count(c.hasExpired(), c.Calls)
	p.late.Count(c.Succeeded && used > 0.5, c.Calls)
	p.samples, p.newSamples = p.samples+c.Samples(), p.newSamples+c.Samples()
	if c.hasExpired() && p.byPod == nil {
		p.byPod = map[netip.Addr]fading.Mean{}
	}
	if pod, found := p.byPod[c.Addr]; found || p.byPod != nil && len(p.byPod) < maxJudgedPods {
		pod.Add(latency, relevance*c.Samples())
		p.byPod[c.Addr] = pod
	}
}

// typicalLatency returns the geometric mean in seconds.
func (p *pressure) typicalLatency() float64 { return math.Exp(p.latency.Or(0)) }

// criticalDeadline returns the deadline of the calls that are closest to expiring, in seconds.
func (p *pressure) criticalDeadline() float64 { return math.Exp(p.deadline.Or(0)) }

func (p *pressure) hasRisen() bool { return p.usual > 0 && p.typicalLatency() >= minRise*p.usual }

// isSlow reports whether the typical call needs over half of its deadline.
func (p *pressure) isSlow() bool { return p.typicalLatency() > p.criticalDeadline()/2 }

// doAllExpire reports whether shedding has nothing to lose.
func (p *pressure) doAllExpire() bool { return p.expired.Or(0) > nearlyAll }

// isCritical reports whether calls expire because of a queue.
func (p *pressure) isCritical() bool {
	lost := p.lost.Or(0)
	return p.samples >= pressureSamples && p.isSlow() &&
		(lost > nearlyAll || p.hadQueue && lost >= minExpired && (p.hasRisen() || lost >= collapseShare))
}

// arePodsSlow reports whether the delay affects so many pods that weights cannot avoid it.
func (p *pressure) arePodsSlow() bool {
	slow, limit := 0.0, math.Log(p.criticalDeadline()/2)
	for _, pod := range p.byPod {
		slow += oneIf(pod.Or(limit) > limit)
	}
	return slow > 0 && slow >= minSlowPods*float64(len(p.byPod))
}

// level returns the latency as a multiple of the latency that shedding aims at. base is the latency without a queue.
func (p *pressure) level(base float64) float64 {
	return min(math.Pow(p.usage.Or(0), 1.0/usageExponent)/targetUsage,
		p.typicalLatency()/max(shortQueue*p.criticalDeadline(), usualMargin*base))
}

// learnUsual updates the usual latency after some seconds.
func (p *pressure) learnUsual(seconds float64, mayRise bool) {
	switch latency := p.typicalLatency(); {
	case p.newSamples == 0:
	case latency < p.usual:
		p.usual *= math.Pow(latency/p.usual, min(seconds/usualFall, p.newSamples/(4*pressureSamples), 1))
	case !mayRise:
	case p.usual == 0:
		p.usual = latency
	default:
		p.usual *= math.Pow(latency/p.usual, min(seconds/usualRise, 1))
	}
}

// age lets the measurements fade, within memory seconds at most.
func (p *pressure) age(seconds, memory float64) {
	factor := math.Exp(-max(min(seconds/pressureSeconds, p.newSamples/pressureSamples), seconds/memory))
	if p.samples*factor < 0.1 { // the last measurement stays valid
		factor = 1
	}
	if p.lost.Or(0) < minExpired/10 {
		p.byPod, p.hadQueue = nil, false
	}
	p.hadQueue = p.hadQueue || p.late.Or(0) >= minExpired
	for addr, pod := range p.byPod {
		pod.Fade(factor)
		if p.byPod[addr] = pod; pod.Weight < 0.001 {
			delete(p.byPod, addr)
		}
	}
	for _, a := range []*fading.Mean{&p.latency, &p.usage, &p.deadline, &p.expired, &p.lost, &p.late} {
		a.Fade(factor)
	}
	p.samples, p.newSamples = p.samples*factor, 0
}

const (
	// minConcurrency is the average number of calls in flight above which calls overlap. It allows for measurement errors.
	minConcurrency = 1.5
	// The average covers queueingDeadlines deadlines, and at least queueingSeconds.
	queueingDeadlines, queueingSeconds = 5, 2
)

// queueing tells an overload from a deadline that is too short for idle pods. It affects only what is reported: shedding
// must also work if each node has few of the calls.
type queueing struct {
	// busy is the total duration of the recent calls, and the time in which they ended.
	busy fading.Mean
}

func (q *queueing) add(c *Call) { q.busy.Sum += c.Calls * max(c.Total.Seconds(), 0) }

// update reports after some seconds whether calls can have waited for each other.
func (q *queueing) update(p *pressure, seconds float64) (canQueue bool) {
	q.busy.Weight += seconds
	inFlight := q.busy.Or(0) // by Little's law
	q.busy.Fade(math.Exp(-seconds / max(queueingDeadlines*p.criticalDeadline(), queueingSeconds)))
	return inFlight > minConcurrency && (inFlight > float64(len(p.byPod)) || p.hadQueue || p.hasRisen())
}
