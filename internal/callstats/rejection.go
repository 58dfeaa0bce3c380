package callstats

import (
	"slices"
	"strings"
)

// RejectionHeader marks a response with which a sidecar rejects a call on purpose. Its value is
// the name of one of the [Rejections]. The status is not enough, because applications return the same statuses.
const RejectionHeader = "fingerpost-rejected"

// RejectionMark precedes the value of [RejectionHeader] at the end of the query in a [CallTag.Path].
const RejectionMark = ",!"

// Names of the [Rejections].
const (
	Denied      = "DENIED"       // by an AuthorizationPolicy, in the server's sidecar
	Shed        = "SHED"         // by load shedding, in the caller's sidecar
	RateLimited = "RATE_LIMITED" // by a rate limit, in the server's sidecar
)

// Rejection is a reason for which sidecars reject calls. Such calls are failures whatever their status, but are no
// evidence against a pod.
type Rejection struct {
	Name   string // replaces the call's response flags; at most 16 bytes
	Reason ReasonCode
}

// Rejections lists all rejections. The chart's recording rules list their names too.
var Rejections = []Rejection{{Denied, ReasonDenied}, {Shed, ReasonShed}, {RateLimited, ReasonRateLimited}}

// IsRejection reports whether one of the [Rejections] has the name.
func IsRejection(name string) bool {
	return slices.ContainsFunc(Rejections, func(r Rejection) bool { return r.Name == name })
}

// RejectionIn returns the text after the [RejectionMark] in a [CallTag.Path], or "".
func RejectionIn(path string) string {
	if i := strings.LastIndex(path, RejectionMark); i >= 0 {
		return path[i+len(RejectionMark):]
	}
	return ""
}

func (r Reason) isRejection() bool {
	return slices.ContainsFunc(Rejections, func(rejection Rejection) bool { return rejection.Reason == r.Code })
}

// IsRejected reports whether the outcome is one of the [Rejections].
func (o Outcome) IsRejected() bool { return o.Why().isRejection() }

// IsRejected reports whether the call ended with one of the [Rejections].
func (c *Call) IsRejected() bool { return c.Why().isRejection() }

// QualifiedStatus returns the status, followed by the reason if that is one of the [Rejections], as in
// "UNAVAILABLE (load shedding)".
func QualifiedStatus(status string, reason Reason) string {
	if !reason.isRejection() {
		return status
	}
	return status + " (" + reason.String() + ")"
}

// Rejected returns the number of calls in the last minute that ended with the named rejection.
func (s *Sum) Rejected(name string) (calls uint64) {
	for _, o := range s.Outcomes {
		if o.Why().Code == ReasonOf(name) {
			calls += o.Minute
		}
	}
	return calls
}
