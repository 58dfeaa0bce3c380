package balance

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// Scores are natural logarithms of likelihood ratios.
const (
	// threshold is the score beyond which a pod loses weight: about what one extremely unusual call proves.
	threshold = 5.0
	// steepness is the penalty per unit of score beyond the threshold. A second such call takes nearly all weight.
	steepness = 1.25
	// headroom is by how much the score can exceed that of the lowest weight. It bounds the time to recover.
	headroom = 0.5
	// maxRelief limits what one good sample refutes, however many calls it stands for.
	maxRelief = 2.5
	// A new fault is assumed to affect firstShare of a pod's calls, with the confidence of firstCalls calls. The estimate
	// then follows the calls, within limits that keep every call informative.
	firstShare  = 0.3
	firstCalls  = 2.0
	minAffected = 0.05
	maxAffected = 0.9
	// A fault is described by its last episodeCalls calls, or by as many as episodeSamples samples stand for.
	episodeSamples = 4.0
	episodeCalls   = 30.0
	// overlapCredit discounts a slow call that overlaps the previous one. One pause or queue explains both.
	overlapCredit = 0.5
	// retestFactor scales the limit of [evidence.retest], which sees only whether calls were bad, and not how bad.
	retestFactor = 2.0
	// schedulingDelay, in seconds, is a few time slices. On a saturated node, the calls to any pod can take this long.
	schedulingDelay = 0.015
)

// evidence accumulates how much better a fault explains a pod's latest calls than chance does (a CUSUM test). Bad calls
// raise the score, and good calls and time lower it. An episode lasts while the score is positive.
type evidence struct {
	score  float64
	margin float64 // added to the threshold; see [falseAlarms.margin]
	// These describe the episode's calls: the share that the fault has affected, the share that was bad, and their
	// relative duration.
	affected, bad, relative fading.Mean
	// badSeconds is the duration of the calls that raised the score.
	badSeconds fading.Mean
	// since is the start of the episode's first call, and lastBad is the end of the last call that raised the score.
	since, lastBad time.Time
	lastRatio      float64 // [observation.ratio] of the last call
}

// add adds a sample that counts as the given number of calls. It returns what the sample adds to the score.
func (e *evidence) add(s *sample, o observation, relative, calls float64) float64 {
	if e.score == 0 {
		if o.ratio <= 1 {
			return 0
		}
		e.since = s.end.Add(-s.duration)
	}
	share := clamp((e.affected.Sum+firstShare*firstCalls)/(e.affected.Weight+firstCalls), minAffected, maxAffected)
	ratio := 1 - share + share*o.ratio
	if ratio > 1 {
		if relative > 0 && s.end.Sub(e.lastBad) < s.duration {
			calls *= overlapCredit
		}
		if s.end.After(e.lastBad) {
			e.lastBad = s.end
		}
		e.badSeconds.Add(s.duration.Seconds(), calls)
	}
	e.affected.Add(share*o.ratio/ratio, calls)
	// Good calls from before the episode are reported late, and would understate the share of errors.
	isEarlier := ratio <= 1 && s.end.Before(e.since)
	if relative > 0 || !isEarlier {
		e.bad.Count(o.isBad, calls)
	}
	e.relative.Add(relative, calls)
	if factor := max(episodeCalls, episodeSamples*s.Stride) / e.bad.Weight; factor < 1 {
		e.affected.Fade(factor)
		e.bad.Fade(factor)
		e.relative.Fade(factor)
	}
	e.lastRatio = o.ratio
	change := max(calls*math.Log(ratio), -maxRelief)
	// Samples arrive after later bad calls. If those were cut off by the maximum, they have outweighed the sample.
	isOutweighed := s.end.Before(e.lastBad) && e.score >= e.maxScore()-headroom
	if ratio > 1 || !isOutweighed {
		e.setScore(e.score + change)
	}
	return change
}

func (e *evidence) maxScore() float64 { return threshold + e.margin + maxPenalty/steepness + headroom }

func (e *evidence) setScore(score float64) {
	e.score = min(score, e.maxScore())
	if e.score <= 0 {
		*e = evidence{}
	}
}

// penalty returns the penalty that the certainty of the fault justifies.
func (e *evidence) penalty() float64 { return steepness * max(e.score-threshold-e.margin, 0) }

// span returns for how long the fault has been observed.
func (e *evidence) span() time.Duration { return e.lastBad.Sub(e.since) }

// mayBeScheduling reports whether scheduling delays can explain an episode of slow calls. Such delays arrive in runs,
// and are reported before the good calls between them, so they prove a fault only if they last.
func (e *evidence) mayBeScheduling() bool {
	return e.span() < confirmTime && e.badSeconds.Or(0) < schedulingDelay
}

// retest limits the score to what the episode proves if the given share of bad calls is normal. When all pods
// degrade together, the first to show it were compared with a past that no longer applies.
func (e *evidence) retest(usual float64) {
	own := min(e.bad.Or(0), 0.999)
	switch {
	case usual <= slowChance:
	case own <= usual:
		e.setScore(0)
	default:
		divergence := own*math.Log(own/usual) + (1-own)*math.Log((1-own)/(1-usual))
		e.setScore(min(e.score, retestFactor*e.bad.Weight*divergence))
	}
}
