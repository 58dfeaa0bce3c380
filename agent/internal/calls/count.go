package calls

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/counterlog"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// count adds a flush to the totals. It returns false if the flush must be retried, because this agent is not counting
// or its sender is still unclear.
func (r *Receiver) count(st *stream, f *decode.Flush, ends bool) bool {
	var takeLogged func() []*counterlog.Table
	if st.logsCounters {
		sources := st.logSources()
		takeLogged = func() []*counterlog.Table { return r.logged.Take(sources...) }
	}
	r.mu.Lock()
	l, c, now := r.ledger, st.caller, time.Now()
	if l == nil {
		r.mu.Unlock()
		return false
	}
	st.source.Pod, st.source.Authenticated = c.Pod, c.Authenticated
	u, obsolete := l.Begin(&st.source, f, ends, takeLogged, now)
	r.mu.Unlock()
	if u == nil {
		return obsolete
	}

	if u.IsIncomplete {
		r.metrics.logLosses.Inc()
	}
	r.resolver.ResolveUpdate(c, u)
	waits := cancellation.WaitsIn(f)
	var owner *nodecache.Owner
	if c.TLSPod != nil && len(u.Inbound)+len(u.LoggedInbound) > 0 {
		owner = r.o.Directory.Owner(c.TLSPod.Owner)
	}

	r.mu.Lock()
	if r.ledger != l { // another agent has taken over
		r.mu.Unlock()
		return false
	}
	r.judge.LearnReported(judgedCaller(c), waits, now)
	r.addInboundLocked(c, owner, u)
	result := l.Commit(u, r.newDeadCheck(c.Party.Stable()), now)
	r.mu.Unlock()
	r.publish(c, u, result, now)
	return true
}

// publish passes a counted flush to the callbacks.
func (r *Receiver) publish(c *attribution.Caller, u *ledger.Update, result ledger.Result, now time.Time) {
	r.metrics.beyondLimit.Add(float64(result.Beyond))
	r.metrics.untimed.Add(float64(result.Untimed))
	if r.o.Usage != nil && (c.Authenticated || !r.o.RequireAuthentication) {
		calls := result.Outbound
		for _, counter := range slices.Concat(u.Inbound, u.LoggedInbound) {
			calls += counter.Added
		}
		r.o.Usage(c.Pod, calls, u.Memory)
	}
	if r.o.OpenStreams != nil && r.mayBalance(c) {
		r.o.OpenStreams(c.Pod, result.OpenStreams)
	}
	r.reportWaiting(c, result.Waiting)
	r.reportServed(result.Served)
	for cluster, namespace := range result.Called {
		r.reportCallByName(cluster, namespace)
	}
	if r.o.Used != nil {
		for key := range result.Used {
			r.o.Used(key.Caller, key.Callee, key.Method, now)
		}
	}
}

// reportCallByName calls [Options.CalledByName] if a cluster is a gRPC service's. namespace is that of the called pod.
func (r *Receiver) reportCallByName(cluster, namespace string) {
	if ref := clustername.Parse(cluster); ref.Kind == clustername.ByName && r.o.CalledByName != nil {
		r.o.CalledByName(cmp.Or(namespace, ref.Namespace), ref.GRPC)
	}
}

// countWaiting counts a stream's queued reports if the caller is known and this agent is counting. If the stream is
// ending, it accepts the identity that the sidecar claims.
func (r *Receiver) countWaiting(st *stream, ends bool) {
	if len(st.waiting) == 0 {
		return
	}
	if ends || !r.waitsForStart(st) {
		r.updateCaller(st, ends || time.Since(st.began) > identityTimeout)
		for st.caller != nil && len(st.waiting) > 0 && r.count(st, st.waiting[0], ends) {
			st.waiting = slices.Delete(st.waiting, 0, 1) // unlike slicing, this frees the report
		}
	}
	if len(st.waiting) > maxWaiting {
		// Keep the first, which shows how long the stream has waited, and the last, which has the latest totals.
		st.waiting = slices.Delete(st.waiting, 1, 2)
	}
}

// countLast counts the remaining reports of a closed stream, waiting if necessary for this agent to start and for the
// previous agent to save.
func (r *Receiver) countLast(st *stream) {
	if st.source.LastFlush != nil && len(st.waiting) == 0 {
		st.waiting = append(st.waiting, st.source.LastFlush) // repeating it adds only what was logged since
	}
	if len(st.waiting) > 0 && r.waitsForStart(st) {
		select {
		case <-r.o.Stages.Ready():
		case <-time.After(startTimeout - time.Since(st.began)):
		case <-st.closing:
		}
	}
	timeout := time.After(lockTimeout)
	for {
		r.countWaiting(st, true)
		if len(st.waiting) == 0 {
			return
		}
		select {
		case <-time.After(retryInterval):
		case <-timeout:
			return
		case <-st.closing:
			return
		}
	}
}

// waitsForStart reports whether a stream's reports must wait for the agent to be ready. Counted calls are never
// attributed again, and the first report after a restart has all calls of the downtime.
func (r *Receiver) waitsForStart(st *stream) bool {
	return !r.o.Stages.Ready().IsReached() && time.Since(st.began) < startTimeout
}
