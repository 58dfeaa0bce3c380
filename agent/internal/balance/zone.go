package balance

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

const (
	// minRemoteShare of the calls go to other zones, to keep their latency known.
	minRemoteShare = 0.03
	// zoneMargin is by how much the log latency in the clients' zone may exceed that of other zones.
	zoneMargin = 0.1
	// The preference moves by zoneGain per sample and unit of log latency. Beyond zoneSampleRate samples per second it
	// moves no faster, because queues take time to build and samples to arrive.
	zoneGain       = 0.05
	zoneSampleRate = 40.0
	// The preference falls with retreatGain times that gain. It grows no faster than for maxAdvantage, because other zones
	// may be slow only for lack of calls.
	retreatGain, maxAdvantage = 6.0, 0.2
	// zoneReserve is how far the preference can grow beyond its full effect, so that noise does not move calls.
	zoneReserve = 0.5
	// These numbers of samples describe the zones. With fewer, retreatGain would turn noise into a retreat.
	localSamples, remoteSamples = 15.0, 60.0
	// zoneFailure is the log latency that a failed call counts as. An overloaded pod may fail instead of queueing.
	zoneFailure = 5.0
)

// zonePreference implements the locality policy auto. It starts from even shares, moves calls into the clients' zone
// while its pods respond about as well as the others, and moves them out again when they do not.
type zonePreference struct {
	// level is the logarithm of the multiple of an even share that each local pod gets.
	level float64
	// local and remote have the latest log latencies.
	local, remote fading.Mean
	samples       float64     // since the last review
	unit          fading.Mean // of the latest calls' methods
	isSpilling    bool
	isSuspended   bool // by an overload, which needs all zones
}

func (z *zonePreference) add(m *member, h *method, s *sample, c comparison) {
	if c.relative == 0 && !s.outcome.isFailure() {
		return
	}
	// Calls count by their method's usual duration. Cheap calls often skip the queue, and would hide it.
	unit := max(h.unit, jitter)
	z.unit.Add(unit, s.Samples())
	z.unit.Fade(min(remoteSamples/z.unit.Weight, 1))
	cost := math.Log(c.relative)
	importance := unit / z.unit.Or(unit)
	if s.outcome.isFailure() {
		cost = zoneFailure
		importance = max(importance, 1)
	}
	samples := m.trust * s.Samples() * importance
	if m.Remote {
		z.remote.Add(cost, samples)
		z.remote.Fade(min(remoteSamples/z.remote.Weight, 1))
	} else {
		z.local.Add(cost, samples)
	}
	z.samples += samples
}

// apply updates the preference after some seconds, and lowers the weights of the members in other zones.
func (z *zonePreference) apply(g *group, h shareLimit, seconds float64) {
	var local, remote, best float64
	for _, m := range g.members {
		m.penalties.zone = 0
		if m.Remote {
			remote += m.weight
			continue
		}
		local += m.weight
		best = max(best, m.weight)
	}
	if local == 0 || remote == 0 {
		*z = zonePreference{}
		return
	}
	even := local / (local + remote)
	if z.local.Weight > 0 && z.remote.Weight > 0 {
		advantage := min(z.remote.Or(0)+zoneMargin-z.local.Or(0), maxAdvantage)
		if advantage < 0 {
			advantage *= retreatGain
		}
		z.level += zoneGain * advantage * min(z.samples, zoneSampleRate*seconds, zoneSampleRate)
		z.samples = 0
		z.local.Fade(min(localSamples/z.local.Weight, 1))
	}
	// The preference must not outweigh the evidence if all local pods are bad.
	z.level = clamp(z.level, 0, zoneReserve-math.Log(even/best))
	z.level = clamp(math.Log(float64(h)*(local+remote)/float64(len(g.members))), 0, z.level)
	if z.isSuspended {
		z.level = 0
	}
	share := max(min(even*math.Exp(z.level), 1-minRemoteShare), even)
	z.isSpilling = share < 1-2*minRemoteShare
	for _, m := range g.members {
		if !m.Remote {
			continue
		}
		factor := (1 - share) / share * local / remote
		if m.isWarmingUp() {
			// It keeps its even share. A cold pod would stay cold, and slow down the calls that measure its zone.
			factor = even / share
		}
		m.weight *= factor
		m.penalties.zone = -math.Log(factor)
	}
}
