package callstats

// ReasonCode identifies why a sidecar or the caller ended a call. It is empty or [ReasonStatusInBody] if the server
// responded.
type ReasonCode string

// The codes are stable JSON values.
const (
	ReasonNoCluster             ReasonCode = "no_cluster"
	ReasonNoRoute               ReasonCode = "no_route"
	ReasonNoHealthyEndpoint     ReasonCode = "no_healthy_endpoint"
	ReasonNoReadyEndpoint       ReasonCode = "no_ready_endpoint"
	ReasonCircuitBreaker        ReasonCode = "circuit_breaker"
	ReasonDNSFailure            ReasonCode = "dns_failure"
	ReasonConnectionFailed      ReasonCode = "connection_failed"
	ReasonConnectionRefused     ReasonCode = "connection_refused"
	ReasonDeadlineExceeded      ReasonCode = "deadline_exceeded"
	ReasonStreamDeadline        ReasonCode = "stream_deadline"
	ReasonStreamCanceled        ReasonCode = "stream_canceled"
	ReasonAbandoned             ReasonCode = "abandoned"
	ReasonStatusInBody          ReasonCode = "status_in_body"
	ReasonRouteTimeout          ReasonCode = "route_timeout"
	ReasonIdleTimeout           ReasonCode = "idle_timeout"
	ReasonMaxConnectionAge      ReasonCode = "max_connection_age"
	ReasonServerProtocolError   ReasonCode = "server_protocol_error"
	ReasonServerClosed          ReasonCode = "server_closed"
	ReasonServerReset           ReasonCode = "server_reset"
	ReasonClientProtocolError   ReasonCode = "client_protocol_error"
	ReasonClientCanceled        ReasonCode = "client_canceled"
	ReasonClientClosed          ReasonCode = "client_closed"
	ReasonSidecarReset          ReasonCode = "sidecar_reset"
	ReasonSidecarOverloaded     ReasonCode = "sidecar_overloaded"
	ReasonDropped               ReasonCode = "dropped"
	ReasonRateLimitFilter       ReasonCode = "rate_limit_filter"
	ReasonRateLimitServiceError ReasonCode = "rate_limit_service_error"
	ReasonExternalAuthorization ReasonCode = "external_authorization"
	ReasonInvalidHeader         ReasonCode = "invalid_header"
	ReasonFaultInjected         ReasonCode = "fault_injected"
	ReasonSidecarFilterMissing  ReasonCode = "sidecar_filter_missing"
	ReasonSidecarUnhealthy      ReasonCode = "sidecar_unhealthy"
	ReasonRetriesExhausted      ReasonCode = "retries_exhausted"
	ReasonDenied                ReasonCode = "denied"
	ReasonShed                  ReasonCode = "shed"
	ReasonRateLimited           ReasonCode = "rate_limited"
)

// reasonTexts has the printed form of the codes. Nothing depends on the wording.
var reasonTexts = map[ReasonCode]string{
	ReasonNoCluster:             "unknown destination",
	ReasonNoRoute:               "no matching route",
	ReasonNoHealthyEndpoint:     "no healthy endpoint",
	ReasonCircuitBreaker:        "concurrency limit reached",
	ReasonDNSFailure:            "DNS resolution failed",
	ReasonConnectionFailed:      "connection failed",
	ReasonConnectionRefused:     "connection failed: connection refused",
	ReasonDeadlineExceeded:      "deadline exceeded",
	ReasonStreamDeadline:        "stream ran until its deadline",
	ReasonStreamCanceled:        "stream ended by client",
	ReasonAbandoned:             "client gave up waiting",
	ReasonStatusInBody:          "status in response body",
	ReasonRouteTimeout:          "route timeout",
	ReasonIdleTimeout:           "stream idle timeout",
	ReasonMaxConnectionAge:      "maximum connection age reached",
	ReasonServerProtocolError:   "server protocol error",
	ReasonServerClosed:          "connection closed by server",
	ReasonServerReset:           "stream reset by server",
	ReasonClientProtocolError:   "client disconnect or protocol error",
	ReasonClientCanceled:        "canceled by client",
	ReasonClientClosed:          "connection closed by client",
	ReasonSidecarReset:          "stream reset by sidecar",
	ReasonSidecarOverloaded:     "sidecar overloaded",
	ReasonDropped:               "dropped by overload policy",
	ReasonRateLimitFilter:       "rejected by rate limit filter",
	ReasonRateLimitServiceError: "rate limit service error",
	ReasonExternalAuthorization: "denied by external authorization",
	ReasonInvalidHeader:         "invalid Envoy header",
	ReasonFaultInjected:         "fault injection",
	ReasonSidecarFilterMissing:  "sidecar filter not configured",
	ReasonSidecarUnhealthy:      "sidecar health check failed",
	ReasonRetriesExhausted:      "retries exhausted",
	ReasonDenied:                "denied by policy",
	ReasonShed:                  "load shedding",
	ReasonRateLimited:           "rate limited",
}

// Reason is why a sidecar ended a call. The zero value means that the server responded.
type Reason struct {
	Code ReasonCode
	// Detail is the Service (NAMESPACE/NAME) for [ReasonNoReadyEndpoint], and the whole text for a code that this release
	// does not know. Otherwise it is the transport error or another observation, if any.
	Detail string
}

// NoEndpoint returns the reason for calls to a Kubernetes Service (NAMESPACE/NAME) without ready endpoints.
func NoEndpoint(service string) Reason { return Reason{ReasonNoReadyEndpoint, service} }

// IsServersResponse reports whether the server responded, and ended the call.
func (r Reason) IsServersResponse() bool { return r.Code == "" || r.Code == ReasonStatusInBody }

// String returns the text to print.
func (r Reason) String() string {
	if r.Code == ReasonNoReadyEndpoint {
		return "Service " + r.Detail + " has no ready endpoint"
	}
	return withDetail(reasonTexts[r.Code], r.Detail)
}

// Why returns the outcome's reason.
func (o Outcome) Why() Reason { return decodeReason(o.Reason, o.ReasonCode, o.ReasonDetail) }

// Why returns the call's reason.
func (c *Call) Why() Reason { return decodeReason(c.Reason, c.ReasonCode, c.ReasonDetail) }

// SetReason sets Reason, ReasonCode and ReasonDetail.
func (o *Outcome) SetReason(r Reason) {
	o.Reason = r.String()
	o.ReasonCode = r.Code
	o.ReasonDetail = r.Detail
}

// SetReason is like [Outcome.SetReason].
func (c *Call) SetReason(r Reason) {
	c.Reason = r.String()
	c.ReasonCode = r.Code
	c.ReasonDetail = r.Detail
}

func decodeReason(text string, code ReasonCode, detail string) Reason {
	isKnown := code == ReasonNoReadyEndpoint || reasonTexts[code] != ""
	if isKnown {
		return Reason{code, detail}
	}
	return Reason{code, text} // no reason, or that of a later release
}

func withDetail(text, detail string) string {
	if text == "" || detail == "" {
		return text + detail
	}
	return text + ": " + detail
}
