package balance

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

// load measures the calls of this node's sidecars, or of its proxyless clients, to a pool, over the last few seconds.
type load struct {
	calls, seconds float64
	callers        []caller
}

// caller is a client, with the total duration of its successful unary calls.
type caller struct {
	*client
	busy float64
}

func (l *load) add(from *sidecar, s *sample) {
	if l.calls += s.Calls; s.outcome == Succeeded {
		l.addBusy(from.client, s.Calls*s.duration.Seconds())
	}
}

func (l *load) addBusy(from *client, seconds float64) {
	i := slices.IndexFunc(l.callers, func(c caller) bool { return c.client == from })
	if i < 0 {
		i, l.callers = len(l.callers), append(l.callers, caller{client: from})
	}
	l.callers[i].busy += seconds
}

// advance adds time to the measurement, and fades it.
func (l *load) advance(seconds, factor float64) {
	l.calls, l.seconds = l.calls*factor, (l.seconds+seconds)*factor
	for i := range l.callers {
		l.callers[i].busy *= factor
	}
	l.callers = slices.DeleteFunc(l.callers, func(c caller) bool { return c.busy < 1e-6 })
}

// rate returns the calls per second.
func (l *load) rate() float64 { return l.calls / max(l.seconds, sampling.FlushInterval.Seconds()) }

// callsInFlight returns how many unary calls the sidecar of a typical call has in flight, by Little's law.
func (l *load) callsInFlight() float64 {
	var busy fading.Mean
	for _, c := range l.callers {
		busy.Add(c.busy, c.busy)
	}
	return busy.Or(0) / max(l.seconds, sampling.FlushInterval.Seconds())
}
