// Package cancellation decides whether a caller canceled a call because the server kept it waiting.
//
// Many timeouts reach a sidecar only as a cancellation: grpcio sends no grpc-timeout for a deadline from the service
// config, and HTTP clients send none at all. Such a call is abandoned if it has waited for a response for longer than the
// caller's successful calls of the same method, and was not a hedge.
package cancellation

import (
	"net/http"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// minTimeout is the shortest timeout that is assumed. Applications cancel faster calls for their own reasons: to hedge,
	// or because a parallel call has failed.
	minTimeout = 100 * time.Millisecond
	// minBlindTimeout replaces minTimeout until a call has succeeded. Beyond maxBlindTimeout, a call is then more likely a
	// watch without events.
	minBlindTimeout, maxBlindTimeout = 250 * time.Millisecond, 2 * time.Minute
	// A watch responds when an event occurs, which can take any time. So a stream is abandoned only after streamFactor times
	// the usual wait of at least minStreams others.
	streamFactor, minStreams = 4, 5

	// maxMethods limits the methods of all callers. Each takes about 400 bytes.
	maxMethods = 16 << 10
	// forgetAfter is how long a method without calls is kept.
	forgetAfter = time.Hour
)

// Caller is the workload whose calls are compared with each other.
type Caller struct {
	Workload callstats.Party
	// Authenticated separates a workload's calls from those that another client claims for it.
	Authenticated bool
}

// methodKey identifies a caller's method. For logged calls, it has the dialed authority instead of the callee, so that
// a canary is compared with the stable revision.
type methodKey struct {
	Caller
	target uint64
}

func keyOf(from Caller, c *decode.Call) methodKey {
	return methodKey{from, decode.Hash(c.Authority, c.CountedPath())}
}

// tenant returns the owner of a share of maxMethods.
func (k methodKey) tenant() string {
	if !k.Authenticated {
		return ""
	}
	return k.Workload.Namespace
}

// Judge learns how long methods take, and judges canceled calls. It is not safe for concurrent use.
type Judge struct {
	methods map[methodKey]*method
	usage   fairshare.Usage
}

// NewJudge returns a judge that knows no method.
func NewJudge() *Judge {
	return &Judge{methods: map[methodKey]*method{}, usage: fairshare.Usage{}}
}

// Learn records the wait of a successful call, or of a stream that delivered messages. It ignores other calls.
func (j *Judge) Learn(from Caller, c *decode.Call, now time.Time) {
	isStream := c.HasResponseData && (c.LooksLikeStream || c.HasOpenResponse())
	hasSucceeded := c.IsSample && c.HasResponse && c.HTTPStatus < http.StatusBadRequest
	if !hasSucceeded && !isStream {
		return
	}
	wait := c.Duration
	if isStream {
		wait = c.AttemptStart + c.FirstResponse
	}
	j.add(keyOf(from, c), wait, isStream, now)
}

// LearnReported records the waits of a flush.
func (j *Judge) LearnReported(from Caller, waits []ReportedWait, now time.Time) {
	for _, w := range waits {
		j.add(methodKey{from, w.target}, w.wait, false, now)
	}
}

func (j *Judge) add(key methodKey, wait time.Duration, isStream bool, now time.Time) {
	m := j.methods[key]
	if m == nil {
		if !fairshare.MayGrow(j.usage[key.tenant()], len(j.methods), maxMethods) {
			return
		}
		m = &method{}
		j.methods[key] = m
		j.usage.Add(key.tenant(), 1)
	}
	m.usedAt = now
	m.add(wait, isStream)
}

// use returns a method, which has no waits if it is unknown. It keeps the method, whose waits must outlast an outage.
func (j *Judge) use(key methodKey, now time.Time) *method {
	m := j.methods[key]
	if m == nil {
		return &method{}
	}
	m.usedAt = now
	return m
}

// Kind is what a method's descriptor says.
type Kind int

// The kinds.
const (
	Undescribed Kind = iota
	Unary
	Streaming
)

// IsAbandoned reports whether the caller gave up on a call that [decode.Call.WasCanceled] and that was no hedge.
func (j *Judge) IsAbandoned(from Caller, c *decode.Call, kind Kind, now time.Time) bool {
	if c.HasResponseData {
		return false
	}
	logged := j.use(keyOf(from, c), now)
	reported := j.use(methodKey{from, reportedTarget(c.Cluster, c.Path)}, now)
	if kind == Undescribed {
		kind = guessKind(c, logged)
	}
	switch {
	case !callstats.HasReachedDeadline(c.Duration, minTimeout):
		return false
	case kind == Streaming:
		isWaiting := c.HasRequestData && !c.HasResponse
		return isWaiting && logged.count >= minStreams && c.Duration > streamFactor*logged.usualWait()
	case logged.count == 0 && reported.count == 0:
		return callstats.HasReachedDeadline(c.Duration, minBlindTimeout) && c.Duration <= maxBlindTimeout
	}
	return c.Duration > max(logged.usualWait(), reported.usualWait())
}

// guessKind returns the kind of a method without a descriptor.
func guessKind(c *decode.Call, m *method) Kind {
	switch {
	case !c.HasWholeRequest, m.isMostlyStreams():
		return Streaming
	case m.count == 0 && c.HasOpenResponse():
		return Streaming
	}
	return Unary
}

// Sweep forgets the methods that are no longer called.
func (j *Judge) Sweep(now time.Time) {
	for key, m := range j.methods {
		if now.Sub(m.usedAt) > forgetAfter {
			delete(j.methods, key)
			j.usage.Add(key.tenant(), -1)
		}
	}
}
