package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// QueryForCall returns the query of [ExplainCall] for an individual call. method is as in [callstats.Call.Method].
func QueryForCall(from, authority, method string) url.Values {
	query := url.Values{"from": {from}, "authority": {authority}}
	if verb, path, isHTTP := strings.Cut(method, " "); isHTTP {
		query.Set("method", verb)
		query.Set("path", path)
	} else {
		query.Set("path", "/"+method)
	}
	return query
}

// ObservedParam is a [callstats.Call] in JSON. With it, [ExplainCall] assumes that the call passes the caller's sidecar,
// and adds the key "observed" with the cause of that call.
const ObservedParam = "observed"

// An explainer queries the agents for minExplained problems, and for more until explainTime has passed. The other problems
// get the cause that their calls show by themselves.
const (
	minExplained = 5
	explainTime  = 3 * time.Second
)

// NewFailureExplainer returns an explainer that applies "explain call" to the latest call with a problem's outcome. It
// is not safe for concurrent use.
func NewFailureExplainer(ctx context.Context, c Client) callstats.Explainer {
	x := &failureExplainer{client: c, started: time.Now(), recent: map[string][]callstats.Call{}}
	return func(p diagnosis.Problem, e callstats.Edge, o callstats.Outcome) diagnosis.Problem {
		return x.explain(ctx, p, e, o)
	}
}

type failureExplainer struct {
	client   Client
	started  time.Time
	problems int                         // passed to explain so far
	recent   map[string][]callstats.Call // by query
}

func (x *failureExplainer) mayQuery() bool {
	return x.problems <= minExplained || time.Since(x.started) < explainTime
}

func (x *failureExplainer) explain(
	ctx context.Context, p diagnosis.Problem, e callstats.Edge, o callstats.Outcome,
) diagnosis.Problem {
	x.problems++
	call := x.findCall(ctx, e, o)
	if call == nil {
		call = &callstats.Call{Status: o.Status}
		call.SetReason(o.Why())
		return p.Advising(call.Diagnose().Fix)
	}
	if x.mayQuery() {
		if found := x.askAgent(ctx, call); found.Cause != "" {
			return p.Quoting(found.Cause).Advising(found.Do)
		}
	}
	cause := call.Diagnose()
	return p.Quoting(cmp.Or(cause.What, call.Message)).Advising(cause.Fix)
}

// findCall returns the edge's latest call with the outcome, or else with its status, or nil. One response serves all edges,
// unless busier ones have filled it.
func (x *failureExplainer) findCall(ctx context.Context, e callstats.Edge, o callstats.Outcome) (similar *callstats.Call) {
	for _, workload := range []string{"", e.Caller.Stored().String()} {
		query := callstats.RecentQuery{
			Since:    time.Minute + 2*callstats.FlushInterval, // the counters lag behind
			Failed:   o.Status != callstats.StatusCancelled || o.IsFailure(),
			Workload: workload,
		}
		for _, call := range slices.Backward(x.recentCalls(ctx, query.Values())) {
			switch {
			case !e.Has(&call) || call.Status != o.Status || call.IsFailure() != o.IsFailure():
			case call.Why().Code == o.Why().Code:
				return &call
			case similar == nil && call.IsRejected() == o.IsRejected(): // counters know fewer reasons
				similar = &call
			}
		}
		if similar != nil {
			break
		}
	}
	return similar
}

func (x *failureExplainer) recentCalls(ctx context.Context, query url.Values) []callstats.Call {
	key := query.Encode()
	if _, isKnown := x.recent[key]; !isKnown && x.mayQuery() {
		x.recent[key], _ = Get[[]callstats.Call](ctx, x.client, RecentCalls, query) // the problem stands without a cause
	}
	return x.recent[key]
}

// observedCause is the value of the key "observed".
type observedCause struct{ Cause, Do string }

// askAgent returns the cause according to the caller's agent, or the zero value.
func (x *failureExplainer) askAgent(ctx context.Context, call *callstats.Call) observedCause {
	encoded, err := json.Marshal(call)
	if err != nil {
		return observedCause{}
	}
	query := QueryForCall(call.Caller.Namespace+"/"+call.Caller.Pod, call.Authority, call.Method)
	query.Set(ObservedParam, string(encoded))
	response, err := Get[struct{ Observed observedCause }](ctx, x.client, ExplainCall, query)
	if err != nil {
		return observedCause{}
	}
	return response.Observed
}
