package balance

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/shedding"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Outcome is how a call ended.
type Outcome uint8

// The outcomes of a call.
const (
	Succeeded Outcome = iota
	Failed            // through the server's fault
	TimedOut
	Canceled    // by the caller; the call would have taken at least its duration
	Rejected    // by the pod, with a status that blames the caller, such as NOT_FOUND
	Neutral     // by the sidecar itself; it says nothing about the pod
	RateLimited // by the pod's sidecar
	Shed        // by the agent's limit; the call has only its cluster
)

// Call is a call that a sidecar has reported.
type Call struct {
	Cluster string
	Addr    netip.Addr // of the pod that got the last attempt
	// Method is the gRPC path. For other requests, whose paths are unbounded, it is the HTTP method.
	Method   string
	End      time.Time
	Duration time.Duration // of the last attempt
	Total    time.Duration // of the whole call, which the sidecar compares with its threshold for slow calls
	Deadline time.Duration // the caller's timeout, or 0
	// FirstResponse is the time from the start of the last attempt to the response headers, or 0 without a response.
	FirstResponse time.Duration
	Outcome       Outcome
	// Verdict is only for the reported figures. Weights depend on the outcome.
	Verdict callstats.Verdict
	Status  uint16 // the gRPC code or HTTP status of a rejected call
	// Hidden is set for an attempt that was retried or lost to a hedge. It has the Total and Sampled of its call.
	Hidden bool
	// Sampled is set if the sidecar reports only its sampling percentage of such calls. Tapped is set if it currently
	// reports all calls regardless.
	Sampled, Tapped bool
	// IsAlwaysLogged is set if the sidecar reports this call regardless of sampling, even if it is successful.
	IsAlwaysLogged bool
	// LooksLikeStream is set if the request or the response stayed open for most of the call.
	LooksLikeStream bool
}

// maxQueued limits the calls per sidecar that wait for evaluation. Failed calls are not sampled, so they can exceed it.
const maxQueued = 256

// queue holds the calls of a sidecar that wait for evaluation.
type queue struct {
	calls   []Call
	dropped int
	shed    []string          // the clusters that have shed calls
	streams map[string]uint32 // nil unless the sidecar has reported them
}

func (q *queue) add(calls []Call) {
	q.calls = slices.Grow(q.calls, min(len(calls), maxQueued-len(q.calls)))
	for i := range calls {
		switch c := &calls[i]; {
		case c.Outcome == Shed: // these would crowd out the samples
			if len(q.shed) < shedding.MaxBreakers && !slices.Contains(q.shed, c.Cluster) {
				q.shed = append(q.shed, c.Cluster)
			}
		case len(q.calls) < maxQueued:
			q.calls = append(q.calls, *c)
		default:
			q.dropped++
		}
	}
}

// scale returns how many reported calls each queued call stands for.
func (q *queue) scale() float64 { return float64(len(q.calls)+q.dropped) / float64(len(q.calls)) }
