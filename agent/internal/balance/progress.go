package balance

import (
	"math"
	"slices"
	"time"
)

const (
	// An estimate of the latency needs calls to be seen in progress this many times.
	sightings = 4
	// What stays in progress for streamTime and for streamReports intervals is a stream.
	streamTime, streamReports = 3 * time.Second, 10
	// A backlog drains by streamShare of the ended calls, so that streams that open one by one build none.
	streamShare = 0.05
	// A pod hangs if no call has ended for hangTime and for hangUnits usual durations. Each further report of new calls
	// then counts as at most maxHanging errors, since the calls may be streams.
	hangTime, hangUnits, maxHanging = 250 * time.Millisecond, 10, 2
	// Both need crowdedRatio of the usual calls in progress. Until then, a new pod may be collecting its share of streams.
	crowdedRatio = 1.25
	// maxProgress limits the clusters that a member follows separately, and maxRises the rises of each.
	maxProgress, maxRises = 8, 16
)

// progress follows the calls in progress from a node's proxyless clients to one pod.
//
// By Little's law, their number over time, divided by the calls that have ended, is the mean latency. A rise of the number
// counts only once it is over, so that an open stream does not. The exception is a backlog, which grows over several reports.
type progress struct {
	of    *method
	rises []rise // oldest first
	// busy, in seconds, and ended are for the next estimate.
	busy, ended    float64
	backlog, usual float64 // usual is the number of calls that start per report
	reportedAt     time.Time
	silentSince    time.Time // the first call that began after the last one ended; zero without such a call
	isCrowded      bool      // in the current report
	errorCredit    float64   // the rounding error of the samples
}

type rise struct {
	at    int64 // Unix nanoseconds
	calls float64
}

func (m *member) progressOf(h *method, now time.Time) *progress {
	all := &m.proxyless.progress
	if i := slices.IndexFunc(*all, func(p progress) bool { return p.of == h }); i >= 0 {
		return &(*all)[i]
	}
	*all = slices.DeleteFunc(*all, func(p progress) bool { return now.Sub(p.reportedAt) > forgetSidecarAfter })
	if len(*all) < maxProgress {
		*all = append(*all, progress{of: h})
	}
	return &(*all)[len(*all)-1]
}

// estimate adds a load, and returns a latency if it is now known to within about half.
func (p *progress) estimate(l *Load) (_ time.Duration, ok bool) {
	now, ended := l.End.UnixNano(), float64(l.OK)+float64(l.NotOK)
	oldest := now - int64(max(streamTime, streamReports*l.Interval))
	p.rises = slices.DeleteFunc(p.rises, func(r rise) bool { return r.at < oldest })
	change := float64(l.Started) - ended
	p.addBacklog(l, change)
	if change > 0 {
		p.rises = append(slices.Delete(p.rises, 0, len(p.rises)/maxRises), rise{now, change})
	}
	for change < 0 && len(p.rises) > 0 {
		last := &p.rises[len(p.rises)-1]
		calls := min(last.calls, -change)
		p.busy += calls * time.Duration(max(now-last.at, 0)).Seconds()
		if last.calls, change = last.calls-calls, change+calls; last.calls == 0 {
			p.rises = p.rises[:len(p.rises)-1]
		}
	}
	p.ended += ended + min(change, 0) // without the streams
	if l.OK == 0 || p.ended == 0 || p.busy+p.ended*jitter < sightings*l.Interval.Seconds() {
		return 0, false
	}
	latency := time.Duration(min(p.busy/p.ended, maxTimedStream.Seconds()) * float64(time.Second))
	p.busy, p.ended = 0, 0
	return latency, true
}

// addBacklog counts the part of the backlog that chance does not explain. A burst may be streams, and adds nothing.
func (p *progress) addBacklog(l *Load, change float64) {
	started, tolerated := float64(l.Started), 2*(math.Sqrt(p.usual)+1)
	p.busy += oneIf(p.isCrowded) * max(p.backlog-tolerated, 0) * clamp(l.End.Sub(p.reportedAt).Seconds(), 0, l.Interval.Seconds())
	if started > p.usual+tolerated {
		change = min(change, 0)
	}
	p.backlog, p.reportedAt = max(p.backlog+change-streamShare*float64(l.OK), 0), l.End
	p.usual += (min(started, float64(l.OK)+p.usual+tolerated) - p.usual) / 3
}

// countHanging returns how many of a load's new calls count as errors. unit is the usual duration in seconds, or 0.
func (p *progress) countHanging(l *Load, unit float64) float64 {
	switch silence := l.End.Sub(p.silentSince); {
	case l.OK > 0 || l.NotOK > 0:
		p.silentSince = time.Time{}
	case l.Started == 0:
	case p.silentSince.IsZero():
		p.silentSince = l.End
	case p.isCrowded && silence > max(hangTime, l.Interval*9/10) && silence.Seconds() > hangUnits*unit:
		return min(float64(l.Started), maxHanging)
	}
	return 0
}
