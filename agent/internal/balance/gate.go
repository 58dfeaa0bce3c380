package balance

import (
	"hash/crc32"
	"math"
	"slices"
	"time"
)

const (
	// maxGates limits the gates per sidecar.
	maxGates = 128
	// forgetGateAfter is how long a gate without calls is kept. It outlasts a pause of the sampling.
	forgetGateAfter = 2 * maxPause
	// A gate that sheds calls is blocked if blockedSamples samples of admitted calls are overdue.
	blockedSamples = 6
	// noLimit is the limit of a gate that admits all calls.
	noLimit = -1
)

// gate is the circuit breaker of one cluster in one sidecar. Only pools with load shedding have gates.
type gate struct {
	sidecar *sidecar
	cluster string
	pool    *pool
	usedAt  time.Time
	// busy is the total duration of the recent calls, and the time in which they ended.
	busy    average
	hasShed bool // since the last update

	limit int64 // as published, with streams
	// slots is the part of the limit for unary calls, and remainder is its rounding error.
	slots, remainder float64
	// unreported is the allowance for streams that the sidecar has not reported yet.
	unreported float64
	// While no admitted call is reported, silence counts the seconds of shedding, and overdue the expected samples.
	silence, overdue float64
}

// gate returns the gate of a sidecar's cluster, or nil if it cannot have one.
func (p *pool) gate(from *sidecar, cluster string, now time.Time) *gate {
	g := from.gates[cluster]
	if g != nil && g.pool != p { // the name now means another Service
		g.usedAt = time.Time{}
		return nil
	}
	if g == nil {
		if !p.overload.policy.Enabled || len(from.gates) >= maxGates {
			return nil
		}
		// Different remainders keep the gates from closing at the same time.
		phase := float64(crc32.ChecksumIEEE([]byte(from.pod+cluster))) / (1 << 32)
		g = &gate{sidecar: from, cluster: cluster, pool: p, limit: noLimit, remainder: phase}
		from.gates[cluster], p.overload.gates = g, append(p.overload.gates, g)
	}
	g.usedAt = now
	return g
}

// forgetGates removes the gates that were last used before a time.
func (o *overload) forgetGates(before time.Time) {
	o.gates = slices.DeleteFunc(o.gates, func(g *gate) bool {
		if !g.usedAt.Before(before) {
			return false
		}
		g.open()
		delete(g.sidecar.gates, g.cluster)
		return true
	})
}

// add records an admitted call.
func (g *gate) add(c *Call, s *sample) {
	g.busy.sum += s.calls * max(c.Total.Seconds(), 0)
	g.silence, g.overdue = 0, 0
}

// restrict applies a limit for unary calls. Envoy's limit is an integer, so it alternates around a fraction.
func (g *gate) restrict(limit float64, maxRequests uint32) {
	g.slots, g.remainder = math.Modf(limit + g.remainder)
	total := g.slots + math.Round(g.unreported) + float64(g.sidecar.streams[g.cluster])
	if total >= float64(maxRequests) { // the cluster's own limit applies
		total = noLimit
	}
	g.setLimit(int64(total))
}

// allowForUnreported widens a gate that only sheds, because streams must have taken its slots.
func (g *gate) allowForUnreported(p *pressure, seconds float64) {
	if g.hasShed && g.slots > 0 {
		g.silence += seconds
		g.overdue += seconds * g.slots / p.typicalLatency() * float64(g.sidecar.sampling.percent) / 100
	}
	// The silence includes the update that had the last sample. The next call can take its deadline, and wait for a batch.
	normalSilence := max(p.criticalDeadline(), 1) + (overloadInterval + flushInterval).Seconds()
	switch isBlocked := g.overdue >= blockedSamples && g.silence > normalSilence; {
	case isBlocked && g.hasShed:
		g.unreported = min(2*g.unreported+g.slots, math.MaxUint32)
	case p.level(p.usual) > 1:
		g.unreported *= math.Pow(p.level(p.usual), -seconds/4)
	}
}

func (g *gate) open() {
	g.slots, g.unreported, g.silence, g.overdue = 0, 0, 0, 0
	g.setLimit(noLimit)
}

func (g *gate) setLimit(limit int64) {
	if limit != g.limit {
		g.limit, g.sidecar.hasNewLimits = limit, true
	}
}

// setStreams replaces the sidecar's open streams.
func (s *sidecar) setStreams(streams map[string]uint32) {
	for cluster, g := range s.gates {
		opened := max(float64(streams[cluster])-float64(s.streams[cluster]), 0)
		g.unreported = max(g.unreported-opened, 0)
	}
	s.streams = streams
}

// publishLimits publishes the limits of a sidecar if they have changed.
func (b *Balancer) publishLimits(s *sidecar) {
	if !s.hasNewLimits {
		return
	}
	limits := map[string]uint32{}
	for cluster, g := range s.gates {
		if g.limit != noLimit {
			limits[cluster] = uint32(g.limit)
		}
	}
	s.hasNewLimits = false
	b.o.SetLimits(s.pod, limits)
}
