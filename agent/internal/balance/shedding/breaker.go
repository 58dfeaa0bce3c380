package shedding

import (
	"hash/crc32"
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

const (
	// MaxBreakers limits the breakers per sidecar.
	MaxBreakers = 128
	// forgetBreakerAfter is how long a breaker without calls is kept. It outlasts a pause of the sampling.
	forgetBreakerAfter = 2 * time.Minute
	// A breaker that sheds calls is blocked if blockedSamples samples of admitted calls are overdue.
	blockedSamples = 6
	// A limit applies to all methods, so it costs more calls than it saves unless minDelayed of the calls are delayed.
	minDelayed = 0.15
	// noLimit is the limit of a breaker that admits all calls.
	noLimit = -1
)

// breaker is the circuit breaker of one cluster in one sidecar. Only pools with load shedding have breakers.
type breaker struct {
	sidecar *Sidecar
	cluster string
	owner   *Controller
	usedAt  time.Time
	// busy is the total duration of the recent calls, and the time in which they ended.
	busy    fading.Mean
	hasShed bool // since the last update
	// delayed is the share of the recent calls that expired or waited in the queue. Only affected breakers get a limit.
	delayed    fading.Mean
	isAffected bool

	limit int64 // as published, with streams
	// slots is the part of the limit for unary calls, and remainder is its rounding error.
	slots, remainder float64
	// unreported is the allowance for streams that the sidecar has not reported yet.
	unreported float64
	// While no admitted call is reported, silence counts the seconds of shedding, and overdue the expected samples.
	silence, overdue float64
}

// breaker returns the breaker of a sidecar's cluster, or nil if it cannot have one.
func (o *Controller) breaker(from *Sidecar, cluster string, now time.Time) *breaker {
	b := from.breakers[cluster]
	if b != nil && b.owner != o { // the name now means another Service
		b.usedAt = time.Time{}
		return nil
	}
	if b == nil {
		if !o.Enabled || len(from.breakers) >= MaxBreakers {
			return nil
		}
		// Different remainders keep the breakers from closing at the same time.
		phase := float64(crc32.ChecksumIEEE([]byte(from.pod+cluster))) / (1 << 32)
		b = &breaker{sidecar: from, cluster: cluster, owner: o, limit: noLimit, remainder: phase}
		from.breakers[cluster], o.breakers = b, append(o.breakers, b)
	}
	b.usedAt = now
	return b
}

// forgetBreakers removes the breakers that were last used before a time.
func (o *Controller) forgetBreakers(before time.Time) {
	o.breakers = slices.DeleteFunc(o.breakers, func(b *breaker) bool {
		if !b.usedAt.Before(before) {
			return false
		}
		b.open()
		delete(b.sidecar.breakers, b.cluster)
		return true
	})
}

// add records an admitted call.
func (b *breaker) add(c *Call, isDelayed bool) {
	b.delayed.Count(isDelayed, c.Calls)
	b.busy.Sum += c.Calls * max(c.Total.Seconds(), 0)
	b.silence, b.overdue = 0, 0
}

// restrict applies a limit for unary calls. Envoy's limit is an integer, so it alternates around a fraction.
func (b *breaker) restrict(limit float64, maxRequests uint32) {
	b.slots, b.remainder = math.Modf(limit + b.remainder)
	total := b.slots + math.Round(b.unreported) + float64(b.sidecar.streams[b.cluster])
	if total >= float64(maxRequests) { // the cluster's own limit applies
		total = noLimit
	}
	b.setLimit(int64(total))
}

// allowForUnreported widens a breaker that only sheds, because streams must have taken its slots. The sidecar reports
// the sampled share of its calls.
func (b *breaker) allowForUnreported(p *pressure, sampled, seconds float64) {
	if b.hasShed && b.slots > 0 {
		b.silence += seconds
		b.overdue += seconds * b.slots / p.typicalLatency() * sampled
	}
	// The silence includes the update that had the last sample. The next call can take its deadline, and wait for a batch.
	normalSilence := max(p.criticalDeadline(), 1) + (Interval + sampling.FlushInterval).Seconds()
	switch isBlocked := b.overdue >= blockedSamples && b.silence > normalSilence; {
	case isBlocked && b.hasShed:
		b.unreported = min(2*b.unreported+b.slots, math.MaxUint32)
	case p.level(p.usual) > 1:
		b.unreported *= math.Pow(p.level(p.usual), -seconds/4)
	}
}

func (b *breaker) open() {
	b.slots, b.unreported, b.silence, b.overdue = 0, 0, 0, 0
	b.setLimit(noLimit)
}

func (b *breaker) setLimit(limit int64) {
	if limit != b.limit {
		b.limit, b.sidecar.hasNewLimits = limit, true
	}
}
