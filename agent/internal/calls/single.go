package calls

import (
	"cmp"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/samples"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// addSingleCalls passes individual calls to the load balancer. It records the failed calls, and the other calls only
// during a tap, so that samples do not evict failures.
func (r *Receiver) addSingleCalls(st *stream, calls []*decode.Call) {
	if len(calls) == 0 {
		return
	}
	if !r.mayBalance(st.caller) {
		r.updateCaller(st, false)
	}
	c := cmp.Or(st.caller, &attribution.Caller{}) // nil if its pod is not known yet
	r.reportUnserved(c, calls)
	st.hedges.Add(calls)
	from, now := judgedCaller(c), time.Now()
	r.mu.Lock()
	_, tapped := r.taps[c.Pod]
	for _, call := range calls {
		r.judge.Learn(from, call, now)
	}
	r.mu.Unlock()
	balanced, mayBalance := make([]balance.Call, 0, len(calls)), r.mayBalance(c)
	convert := samples.Converter{Store: r.o.Store, Tapped: tapped}
	for _, call := range calls {
		isFallback := r.resolver.ResolveFallback(call)
		if tapped || !call.IsSample {
			r.record(st, c, call)
		}
		if mayBalance && !isFallback {
			balanced = convert.Append(balanced, call)
		}
	}
	if mayBalance {
		r.o.Observe(c.Pod, balanced...)
	}
}

func judgedCaller(c *attribution.Caller) cancellation.Caller {
	return cancellation.Caller{Workload: c.Party.Stable(), Authenticated: c.Authenticated}
}

// record adds a call to the recent calls, and passes it to Options.Failed if it failed.
func (r *Receiver) record(st *stream, c *attribution.Caller, call *decode.Call) {
	f, note := r.resolver.ResolveCall(c, call, func(kind cancellation.Kind) bool {
		if st.hedges.IsHedge(call) {
			return false
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.judge.IsAbandoned(judgedCaller(c), call, kind, time.Now())
	})
	r.mu.Lock()
	f.ID = r.recent.Add(f.Call)
	if r.ledger != nil && note != (ledger.Note{}) {
		r.ledger.AddNote(c.Pod, note, time.Now())
	}
	r.mu.Unlock()
	if r.o.Failed != nil && f.Failed() {
		r.o.Failed(f)
	}
}

// Recent returns the recorded calls that ended within the duration, oldest first. complete is false if calls from that
// period were evicted.
func (r *Receiver) Recent(within time.Duration) (calls []callstats.Call, complete bool) {
	from := time.Now().Add(-within)
	r.mu.Lock()
	calls, complete = r.recent.EndedAfter(from)
	r.mu.Unlock()
	return callstats.SortByEnd(calls), complete
}
