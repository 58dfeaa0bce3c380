package balance

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/fading"
)

const (
	// minRemoteShare of the calls go to other zones, to keep their latency known.
	minRemoteShare = 0.03
	// zoneMargin is by how much the log latency in the clients' zone may exceed that of other zones.
	zoneMargin = 0.12
	// The preference moves by zoneGain per sample and unit of log latency. Beyond zoneSampleRate samples per second it
	// moves no faster, because queues take time to build and samples to arrive.
	zoneGain       = 0.05
	zoneSampleRate = 40.0
	// zoneReserve is how far the preference can grow beyond its full effect, so that noise does not move calls.
	zoneReserve = 0.3
	// remoteSamples is the number of samples that describe the other zones.
	remoteSamples = 60.0
	// zoneFailure is the log latency that a failed call counts as. An overloaded pod may fail instead of queueing.
	zoneFailure = 5.0
)

// zonePreference implements the locality policy auto. It starts from even shares, moves calls into the clients' zone
// while its pods respond about as well as the others, and moves them out again when they do not.
type zonePreference struct {
	// level is the logarithm of the multiple of an even share that each local pod gets.
	level float64
	// local has the log latencies since the last review, and remote has the latest ones.
	local, remote fading.Mean
	samples       float64     // in local
	unit          fading.Mean // of the latest calls' methods
	isSpilling    bool
	isSuspended   bool // by an overload, which needs all zones
}

func (z *zonePreference) add(m *member, h *method, s *sample, c comparison) {
	cost := zoneFailure
	if !s.outcome.isFailure() {
		if c.relative == 0 {
			return
		}
		cost = math.Log(c.relative)
	}
	// Calls count by their method's usual duration. Cheap calls often skip the queue, and would hide it.
	unit := max(h.unit, jitter)
	z.unit.Add(unit, s.Samples())
	z.unit.Fade(min(remoteSamples/z.unit.Weight, 1))
	samples := m.trust * s.Samples() * max(unit/z.unit.Or(unit), oneIf(s.outcome.isFailure()))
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
		if m.penalties.zone = 0; m.Remote {
			remote += m.weight
		} else {
			local, best = local+m.weight, max(best, m.weight)
		}
	}
	if local == 0 || remote == 0 {
		*z = zonePreference{}
		return
	}
	even := local / (local + remote)
	if z.local.Weight > 0 && z.remote.Weight > 0 {
		advantage := z.remote.Or(0) + zoneMargin - z.local.Or(0)
		z.level += zoneGain * advantage * min(z.samples, zoneSampleRate*seconds, zoneSampleRate)
		z.local, z.samples = fading.Mean{}, 0
	}
	// The preference must not outweigh the evidence if all local pods are bad.
	z.level = clamp(z.level, 0, zoneReserve-math.Log(even/best))
	z.level = clamp(math.Log(float64(h)*(local+remote)/float64(len(g.members))), 0, z.level)
	if z.isSuspended {
		z.level = 0
	}
	share := max(min(even*math.Exp(z.level), 1-minRemoteShare), even)
	z.isSpilling = share < 1-2*minRemoteShare
	factor := (1 - share) / share * local / remote
	for _, m := range g.members {
		if m.Remote {
			m.weight, m.penalties.zone = m.weight*factor, -math.Log(factor)
		}
	}
}
