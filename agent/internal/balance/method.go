package balance

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

const (
	// maxRecords is the number of calls that a method keeps: enough to contain its 99th percentile.
	maxRecords = 256
	// jitter, in seconds, is added to every duration, so that differences of the size of a network hop or a scheduling
	// delay do not look like large ratios.
	jitter = 0.003
	// pseudocount is the fraction of a call that the peers are assumed to have had of any kind, however bad. It limits what
	// one call can prove against a short history.
	pseudocount = 0.1
	// rejectedPseudocount is larger, because a status such as NOT_FOUND can be a frequent and normal response, and still be
	// absent from a short history.
	rejectedPseudocount = 1.0
	// A method's unit is the mean of its first unitSamples durations, and then follows them within unitSeconds. That is
	// slow enough for relative durations to stay comparable while a pod gets few calls.
	unitSamples = 30.0
	unitSeconds = 120.0
	// A call that was cut short has a meaningful duration only beyond cutShortUnits.
	cutShortUnits = 1.5
)

// method holds the latest calls of one method to all members of a pool. Each new call is compared with them, so the
// model assumes no distribution of durations and no usual failure rate.
type method struct {
	records []record // a ring
	next    int
	usedAt  time.Time
	// unit is the geometric mean of the durations, in seconds. It makes the durations of different methods comparable.
	unit, timed float64
	// inProgress is what load reports usually give for a pod that completes calls.
	inProgress fading.Mean
	// isComplete says for each symptom whether sidecars report all calls that have it, judging by the last one.
	isComplete [symptoms]bool
}

// record is a call in a method's history.
type record struct {
	member  *member
	power   float64 // see powerOf; 0 if the duration is meaningless
	calls   float32
	status  uint16
	outcome Outcome
	// isBaseline is set if the member had no peers with calls, and was not suspected. Its past then stands in for peers.
	isBaseline bool
}

// powerOf returns the eighth power of a duration. For two powers, a/(a+b) is a soft comparison: 0.5 if the durations
// are equal, 0.04 at a ratio of 1.5, and 0.004 at 2. So small differences prove little, however regular the calls are.
func powerOf(seconds float64) float64 {
	seconds *= seconds
	seconds *= seconds
	return seconds * seconds
}

// comparison relates a call to the calls of the member's peers to the same method.
type comparison struct {
	// relative is the duration in the method's unit, or 0 if it is meaningless or no peer has one.
	relative float64
	// chance is, for each symptom, the share of the peers' calls that were at least as slow, that failed, and that were
	// rejected (with the same status, if this call was). It is 0 if unknown.
	chance [symptoms]float64
}

// add records a call, and compares it with the earlier ones.
func (h *method) add(m *member, s *sample, now time.Time) comparison {
	r := record{
		member: m, calls: float32(s.Calls), status: s.status, outcome: s.outcome,
		isBaseline: m.isAlone && m.suspicion() == 0,
	}
	seconds := s.duration.Seconds() + jitter
	isCutShort := s.outcome == TimedOut || s.outcome == Canceled
	if s.outcome == Succeeded || isCutShort && h.unit > 0 && seconds > cutShortUnits*h.unit {
		r.power = powerOf(seconds)
		h.updateUnit(seconds, now)
	} else if s.outcome == Canceled {
		return comparison{}
	}
	c := h.compare(&r)
	if c.chance[slow] > 0 {
		c.relative = seconds / h.unit
	}
	if len(h.records) < maxRecords {
		h.records = append(h.records, r)
	} else {
		h.records[h.next], h.next = r, (h.next+1)%maxRecords
	}
	h.usedAt = now
	return c
}

func (h *method) updateUnit(seconds float64, now time.Time) {
	h.timed++
	switch {
	case h.timed == 1:
		h.unit = seconds
	case h.timed <= unitSamples:
		h.unit *= math.Pow(seconds/h.unit, 1/h.timed)
	default:
		h.unit *= 1 + math.Log(seconds/h.unit)*min(now.Sub(h.usedAt).Seconds()/unitSeconds, 1/unitSamples)
	}
}

// compare weights each record by the present trust in its member, so that bad pods do not excuse each other.
func (h *method) compare(call *record) (c comparison) {
	var samples, calls, failed, rejected, timedSamples, timed, slower float64
	for i := range h.records {
		r := &h.records[i]
		trust := r.member.trust
		if r.member == call.member {
			trust = oneIf(r.isBaseline)
		}
		n := trust * float64(r.calls)
		samples, calls = samples+trust, calls+n
		if r.power > 0 {
			timedSamples, timed, slower = timedSamples+trust, timed+n, slower+n*r.power/(r.power+call.power)
		}
		switch {
		case r.outcome == Succeeded:
		case r.outcome.isFailure() && r.member != call.member: // a pod's past does not excuse its failures
			failed += n
		case r.outcome == expired && call.outcome == expired:
			failed += n
		case r.outcome == Rejected && (call.outcome != Rejected || call.status == r.status):
			rejected += n
		}
	}
	share := func(part, all, samples, assumed float64) float64 {
		return (part/all*samples + assumed) / (samples + assumed)
	}
	if calls > 0 {
		c.chance[failing] = share(failed, calls, samples, pseudocount)
		c.chance[rejecting] = share(rejected, calls, samples, rejectedPseudocount)
	} else if call.member.isAlone && call.outcome != expired {
		c.chance[failing] = pseudocount
	}
	if timed > 0 && call.power > 0 {
		c.chance[slow] = share(slower, timed, timedSamples, pseudocount)
	}
	if call.outcome == TimedOut { // no surprise if the peers take nearly as long
		c.chance[failing] = max(c.chance[failing], c.chance[slow])
	}
	return c
}
