package adminapi

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

const (
	// explainedFailures is the number of problems for which an explainer queries the agents.
	explainedFailures = 5
	// causeLength is the number of characters at which a cause, which can list many pods, is cut.
	causeLength = 170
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

// NewFailureExplainer returns an explainer that applies "explain call" to the latest failed call. It leaves a problem
// unchanged if a request fails.
func NewFailureExplainer(ctx context.Context, c Client) callstats.Explainer {
	remaining := explainedFailures
	return func(p diagnosis.Problem, caller callstats.Party, callee string) diagnosis.Problem {
		if remaining == 0 {
			return p
		}
		remaining--
		recent := callstats.RecentQuery{Since: time.Minute, Failed: true, Workload: caller.Stored().String()}
		calls, _ := Get[[]callstats.Call](ctx, c, RecentCalls, recent.Values())
		for _, call := range slices.Backward(calls) {
			row := callstats.Row{Caller: call.Caller, Callee: call.Callee, Service: call.Service, Method: call.Method}
			if call.IsFailure() && call.Caller.Stable().String() == caller.String() && row.QualifiedCalleeName() == callee {
				return withExplanation(ctx, c, p, &call)
			}
		}
		return p
	}
}

// prediction is the part of a response of [ExplainCall] that names a cause.
type prediction struct {
	Code, Cause string
	Shares      []struct{ Why string } // empty for a backend that works
	Highlights  []Highlight
}

func withExplanation(ctx context.Context, c Client, p diagnosis.Problem, call *callstats.Call) diagnosis.Problem {
	query := QueryForCall(call.Caller.Namespace+"/"+call.Caller.Pod, call.Authority, call.Method)
	query.Set(HighlightsParam, "true")
	predicted, err := Get[prediction](ctx, c, ExplainCall, query)
	if err != nil || predicted.Code == "" {
		return p
	}
	cause := call.Message
	for _, share := range predicted.Shares {
		if share.Why != "" {
			cause = "a route's backend fails: " + share.Why
		}
	}
	if predicted.Code != callstats.StatusOK {
		cause = predicted.Cause
	}
	if runes := []rune(cause); len(runes) > causeLength {
		cause = strings.TrimRightFunc(string(runes[:causeLength]), unicode.IsLetter) + "…"
	}
	p = p.Quoting(cause)
	for _, h := range predicted.Highlights {
		if h.What == "" {
			return p.Advising(h.Next)
		}
	}
	return p
}
