// Package samples converts decoded calls to the load balancer's input: one [balance.Call] for each attempt.
package samples

import (
	"net/http"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Converter converts the calls of one sidecar.
type Converter struct {
	Store  *kube.Store
	Tapped bool // see [balance.Call.Tapped]
}

// Append appends a call and its hidden attempts. It skips a call that no pod got, unless the call was shed.
func (v Converter) Append(calls []balance.Call, c *decode.Call) []balance.Call {
	switch {
	case len(c.Cluster) > 2*decode.MaxText:
		return calls
	case c.WasShed:
		return append(calls, balance.Call{Cluster: c.Cluster, Outcome: balance.Shed, Tapped: v.Tapped})
	case !c.Endpoint.IsValid():
		return calls
	}
	last := balance.Call{
		Cluster: c.Cluster,
		Addr:    c.Endpoint.Addr(),
		Method:  c.Path,
		End:     c.Start.Add(c.Duration),
		// Earlier attempts, and the wait for an on-demand cluster, are not this pod's fault.
		Duration:        c.Duration - c.AttemptStart,
		Total:           c.Duration,
		Deadline:        c.Timeout,
		FirstResponse:   c.FirstResponse,
		Outcome:         classify(c),
		Sampled:         c.IsSample,
		IsAlwaysLogged:  c.IsLaterAttempt,
		Tapped:          v.Tapped,
		LooksLikeStream: c.LooksLikeStream,
	}
	if c.Protocol == decode.PlainHTTP || len(c.RequestURI) > decode.MaxText {
		last.Method = c.HTTPMethod
	}
	if last.Outcome != balance.Neutral && last.Outcome != balance.RateLimited { // these count against no pod
		last.Verdict = c.Verdict()
	}
	if last.Outcome == balance.Rejected {
		last.Status = c.Code
	}
	return append(append(calls, last), v.hiddenAttempts(c, &last)...)
}

func classify(c *decode.Call) balance.Outcome {
	switch flags := c.Counted.Flags; {
	case c.IsSample && c.HTTPStatus >= http.StatusBadRequest:
		return balance.Rejected
	case c.IsSample:
		return balance.Succeeded
	case flags == callstats.RateLimited:
		return balance.RateLimited
	case callstats.IsRejection(flags):
		return balance.Neutral
	case c.Status == callstats.StatusDeadlineExceeded, c.PassedDeadline, c.Counted.HasFlag("UT"):
		return balance.TimedOut
	case c.Status == callstats.StatusCancelled:
		return balance.Canceled
	case c.Counted.HasFlag("UO") && !c.HasResponse:
		return balance.Neutral // the sidecar's own limit
	case callstats.IsFailure(c.Status):
		return balance.Failed
	case (c.HasGRPCStatus || c.HTTPStatus >= http.StatusBadRequest) && (flags == "" || flags == "URX"):
		return balance.Rejected
	}
	return balance.Neutral
}
