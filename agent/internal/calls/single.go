package calls

import (
	"cmp"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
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
	r.mu.Lock()
	_, tapped := r.taps[c.Pod]
	r.mu.Unlock()
	balanced, mayBalance := make([]balance.Call, 0, len(calls)), r.mayBalance(c)
	convert := samples.Converter{Store: r.o.Store, Tapped: tapped}
	for _, call := range calls {
		isFallback := r.resolver.ResolveFallback(call)
		if tapped || !call.IsSample {
			r.record(c, call)
		}
		if mayBalance && !isFallback {
			balanced = convert.Append(balanced, call)
		}
	}
	if mayBalance {
		r.o.Observe(c.Pod, balanced...)
	}
}

// record adds a call to the recent calls, and passes it to Options.Failed if it failed.
func (r *Receiver) record(c *attribution.Caller, call *decode.Call) {
	f, note := r.resolver.ResolveCall(c, call)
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
