package callstats

import "strings"

// releasedTexts has the values of the JSON key "reason". v0.4.0 and earlier send no code and match on these texts, so
// they must not be reworded.
var releasedTexts = map[ReasonCode]string{
	ReasonNoCluster:             "nothing is known to serve it",
	ReasonNoRoute:               "no route takes the call",
	ReasonNoHealthyEndpoint:     "no endpoint can be called",
	ReasonCircuitBreaker:        "too many calls or connections at a time",
	ReasonDNSFailure:            "DNS does not resolve the name",
	ReasonConnectionFailed:      "connection failed",
	ReasonConnectionRefused:     "connection failed: connection refused",
	ReasonDeadlineExceeded:      "deadline passed",
	ReasonStreamDeadline:        "stream ran until its deadline",
	ReasonRouteTimeout:          "timeout of the route",
	ReasonIdleTimeout:           "no data for too long",
	ReasonMaxConnectionAge:      "the connection was too old",
	ReasonServerProtocolError:   "the server broke the HTTP protocol",
	ReasonServerClosed:          "the server closed the connection",
	ReasonServerReset:           "the server reset the call",
	ReasonClientProtocolError:   "the caller broke the HTTP protocol",
	ReasonClientCanceled:        "the caller gave up",
	ReasonClientClosed:          "the caller closed the connection",
	ReasonSidecarReset:          "the sidecar reset the call",
	ReasonSidecarOverloaded:     "the sidecar is overloaded",
	ReasonDropped:               "dropped by a limit of the cluster",
	ReasonRateLimitFilter:       "rate limit",
	ReasonRateLimitServiceError: "the rate limit service failed",
	ReasonExternalAuthorization: "refused by authorization",
	ReasonInvalidHeader:         "a header for Envoy is not valid",
	ReasonFaultInjected:         "fault injection",
	ReasonSidecarFilterMissing:  "a filter of the sidecar is not configured",
	ReasonSidecarUnhealthy:      "the sidecar's health check failed",
	ReasonRetriesExhausted:      "all retries failed",
	ReasonDenied:                "denied by policy",
	ReasonShed:                  "load shedding",
	ReasonRateLimited:           "rate limited",
}

// The released text of [ReasonNoReadyEndpoint] surrounds the Service's name.
const beforeService, afterService = "Service ", " has no ready endpoint"

// Why returns the outcome's reason, whichever release reported it.
func (o Outcome) Why() Reason { return decodeReason(o.Reason, o.ReasonCode, o.ReasonDetail) }

// Why is like [Outcome.Why].
func (c *Call) Why() Reason { return decodeReason(c.Reason, c.ReasonCode, c.ReasonDetail) }

// SetReason sets Reason, ReasonCode and ReasonDetail.
func (o *Outcome) SetReason(r Reason) {
	o.Reason, o.ReasonCode, o.ReasonDetail = r.released(), r.Code, r.Detail
}

// SetReason is like [Outcome.SetReason].
func (c *Call) SetReason(r Reason) {
	c.Reason, c.ReasonCode, c.ReasonDetail = r.released(), r.Code, r.Detail
}

func (r Reason) released() string {
	if r.Code == ReasonNoReadyEndpoint {
		return beforeService + r.Detail + afterService
	}
	return withDetail(releasedTexts[r.Code], r.Detail)
}

func decodeReason(text string, code ReasonCode, detail string) Reason {
	switch {
	case code == "" && text != "":
		return parseReleased(text)
	case code == ReasonNoReadyEndpoint || reasonTexts[code] != "":
		return Reason{code, detail}
	}
	return Reason{code, text} // no reason, or that of a later release
}

// parseReleased is the inverse of [Reason.released].
func parseReleased(text string) Reason {
	if service, ok := strings.CutSuffix(text, afterService); ok {
		return NoEndpoint(strings.TrimPrefix(service, beforeService))
	}
	reason := Reason{ReasonOther, text}
	prefix, detail, _ := strings.Cut(text, ": ")
	for code, released := range releasedTexts {
		switch released {
		case text:
			return Reason{Code: code}
		case prefix:
			reason = Reason{code, detail}
		}
	}
	return reason
}
