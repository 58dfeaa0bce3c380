package decode

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Outcome identifies how calls ended.
type Outcome struct {
	Status string
	Flags  string // comma-separated Envoy response flags, limited to callstats.Flags; or see callstats.DecidesVerdict
}

// The outcomes that only an access log entry can show; see [callstats.StreamDeadline].
var (
	StreamDeadline = Outcome{callstats.StatusDeadlineExceeded, callstats.StreamDeadline}
	StreamCanceled = Outcome{callstats.StatusCancelled, callstats.StreamCanceled}
	Abandoned      = Outcome{callstats.StatusCancelled, callstats.Abandoned}
)

// Reason returns why the sidecar responded instead of the server. transportError is Envoy's text, and may be empty.
func (o Outcome) Reason(transportError string) callstats.Reason {
	switch {
	case o.Status == callstats.StatusOK: // a flag can only say that a hedged attempt was not started
		return callstats.Reason{}
	case o == StreamDeadline:
		return callstats.Reason{Code: callstats.ReasonStreamDeadline}
	case o.Status == callstats.StatusDeadlineExceeded && o.HasFlag("UT"):
		return callstats.Reason{Code: callstats.ReasonRouteTimeout}
	case o.Status == callstats.StatusDeadlineExceeded:
		return callstats.Reason{Code: callstats.ReasonDeadlineExceeded} // regardless of who ended the call
	}
	code := callstats.ReasonOf(o.Flags)
	detail := strings.ToLower(strings.TrimSpace(transportError[strings.LastIndexByte(transportError, ':')+1:]))
	switch {
	case code == "":
		return callstats.Reason{}
	case code == callstats.ReasonConnectionFailed && detail == "connection refused": // Envoy logs no error number
		return callstats.Reason{Code: callstats.ReasonConnectionRefused}
	}
	return callstats.Reason{Code: code, Detail: Sanitize(detail)}
}

// MayBeDeadline reports whether calls with this outcome may have ended at their caller's deadline.
func (o Outcome) MayBeDeadline() bool {
	switch o.Status {
	case callstats.StatusCancelled:
		return o.Flags != ""
	case callstats.StatusUnavailable, callstats.StatusInternal: // before and after the response headers
		return o.Flags == "UR"
	case callstats.StatusDeadlineExceeded: // from the server, or from the sidecar module after a reset
		return o.Flags == "" || o.Flags == "UR" || callerCanceled(o.Flags)
	}
	return false
}

// MayBeRouteFailure reports whether a route may have failed calls with this outcome and cluster.
func (o Outcome) MayBeRouteFailure(cluster string) bool {
	return cluster == "" && (o.Flags == "NR" || o.Flags == "NC" || o.Flags == "" && callstats.IsFailure(o.Status))
}

// HasFlag reports whether the calls have the response flag.
func (o Outcome) HasFlag(name string) bool { return hasAnyFlag(o.Flags, name) }
