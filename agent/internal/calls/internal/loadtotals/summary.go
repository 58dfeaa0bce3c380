package loadtotals

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// The latest calls are those of the latestSeconds up to the last call, or of as many more seconds as it takes to find
	// latestCalls. The last report of a client that has stopped has no calls in progress, and so no duration.
	latestSeconds = 15
	latestCalls   = 10
	// The calls of the oldest seconds were in progress before the last minute, so their duration is unknown.
	oldestSeconds = 5
	// steadySeconds is the number of seconds with only OK calls that make a history of success.
	steadySeconds = 5
)

// Summary describes the last minute's calls from a workload to a Service, or to a workload that they reach without one.
type Summary struct {
	Caller, Callee callstats.Party
	Service        string
	Minute, Latest callstats.ProxylessCalls
	// Duration estimates the mean duration of the latest calls, from the number of calls in progress.
	Duration time.Duration
	// LastOK is the time of the last call with the status OK, or zero.
	LastOK time.Time
	// WasSteady is set if all calls were OK for a while, and none has been since shortly after the first that was not.
	WasSteady bool
}

// Summaries returns a summary for each caller and destination with calls that ended in the last minute.
func (t *Totals) Summaries(now time.Time) (all []Summary) {
	for k, seconds := range t.lastSeconds(now) {
		s := Summary{Caller: k.Caller, Callee: k.Callee, Service: k.Service}
		busy := 0.0
		lastCall := slices.IndexFunc(seconds[:], func(s slot) bool { return s.Calls > 0 })
		for ago, second := range seconds {
			s.Minute.Add(second.ProxylessCalls)
			if ago < lastCall+latestSeconds || s.Latest.Calls < latestCalls {
				busy += second.busy
				if ago < window-oldestSeconds {
					s.Latest.Add(second.ProxylessCalls)
				}
			}
			if s.LastOK.IsZero() && second.Calls > second.NotOK {
				s.LastOK = now.Add(-time.Duration(ago) * time.Second)
			}
		}
		if s.Latest.Calls > 0 {
			s.WasSteady = wasSteady(seconds)
			s.Duration = time.Duration(busy / s.Latest.Calls * float64(time.Second))
			all = append(all, s)
		}
	}
	return all
}

func wasSteady(seconds *[window]slot) bool {
	steady, firstNotOK := 0, -1
	for ago, second := range slices.Backward(seconds[:]) {
		if firstNotOK < 0 && second.NotOK > 0 {
			firstNotOK = ago
		}
		switch hasOK := second.Calls > second.NotOK; {
		case hasOK && firstNotOK < 0:
			steady++
		case hasOK && firstNotOK-ago > steadySeconds:
			return false
		}
	}
	return steady >= steadySeconds && firstNotOK >= 0
}

// lastSeconds returns the last minute of each caller and destination, the newest second first.
func (t *Totals) lastSeconds(now time.Time) map[Key]*[window]slot {
	t.mu.Lock()
	defer t.mu.Unlock()
	groups := map[Key]*[window]slot{}
	for k, r := range t.rows {
		if r.last <= now.Unix()-window {
			continue
		}
		group := Key{Caller: k.Caller, Service: k.Service}
		if k.Service == "" {
			group.Callee = k.Callee.Stable()
		}
		if groups[group] == nil {
			groups[group] = &[window]slot{}
		}
		for second := now.Unix() - window + 1; second <= min(r.last, now.Unix()); second++ {
			sum := &groups[group][now.Unix()-second]
			sum.Add(r.seconds[second%window].ProxylessCalls)
			sum.busy += r.seconds[second%window].busy
		}
	}
	return groups
}
