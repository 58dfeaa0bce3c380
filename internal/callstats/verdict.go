package callstats

import (
	"slices"
	"strings"
)

// Verdict is how a call counts in a success rate. The chart's recording rules use the same definition.
type Verdict uint8

// The verdicts.
const (
	// VerdictSuccess includes statuses such as NOT_FOUND, and streams that delivered messages until their caller ended them.
	VerdictSuccess Verdict = iota
	VerdictFailure
	// VerdictCanceled is for canceled calls that say nothing about the server, such as hedges. Success rates omit them.
	VerdictCanceled
	// VerdictUnseen is for calls whose status the sidecar did not see. With such calls, there is no success rate: without
	// them, only the failures that have no response body would remain.
	VerdictUnseen
)

// serverFailures lists the gRPC statuses that OpenTelemetry classifies as server errors, and the statuses with which a
// server sheds load.
var serverFailures = []string{
	StatusUnknown, StatusDeadlineExceeded, StatusUnimplemented, StatusInternal, StatusUnavailable, "DATA_LOSS",
	StatusResourceExhausted, "HTTP 429",
}

// IsFailure reports whether a status is a failure whoever sent it, except with [ReasonStreamDeadline]. Client errors such
// as NOT_FOUND are not, and CANCELLED is a failure only with [ReasonAbandoned].
func IsFailure(status string) bool {
	return strings.HasPrefix(status, "HTTP 5") || slices.Contains(serverFailures, status)
}

// VerdictOf returns the verdict on the calls with a status and a reason.
func VerdictOf(status string, why Reason) Verdict {
	switch {
	case why.Code == ReasonStreamDeadline, why.Code == ReasonStreamCanceled:
		return VerdictSuccess
	case why.Code == ReasonAbandoned, why.isRejection(), IsFailure(status):
		return VerdictFailure
	case why.Code == ReasonStatusInBody:
		return VerdictUnseen
	case status == StatusCancelled:
		return VerdictCanceled
	}
	return VerdictSuccess
}

// Verdict returns how the outcome counts in a success rate.
func (o Outcome) Verdict() Verdict { return VerdictOf(o.Status, o.Why()) }

// IsFailure reports whether the outcome lowers the success rate.
func (o Outcome) IsFailure() bool { return o.Verdict() == VerdictFailure }

// IsFailure is like [Outcome.IsFailure].
func (c *Call) IsFailure() bool { return VerdictOf(c.Status, c.Why()) == VerdictFailure }
