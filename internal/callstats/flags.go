package callstats

import (
	"slices"
	"strings"
)

// Flag is an Envoy response flag. It explains a response that the sidecar generated.
type Flag struct {
	Name   string     // short name in %RESPONSE_FLAGS%, such as UF
	Field  string     // field of envoy.data.accesslog.v3.ResponseFlags; empty if there is none
	Reason ReasonCode // empty if the flag does not explain an outcome
}

// Flags lists Envoy's response flags in order of precedence. A call's reason comes from its first flag that has one.
var Flags = []Flag{
	{"NC", "no_cluster_found", ReasonNoCluster},
	{"NR", "no_route_found", ReasonNoRoute},
	{"UH", "no_healthy_upstream", ReasonNoHealthyEndpoint},
	{"UO", "upstream_overflow", ReasonCircuitBreaker},
	{"DF", "dns_resolution_failure", ReasonDNSFailure},
	{"UF", "upstream_connection_failure", ReasonConnectionFailed},
	{"UMSDR", "upstream_max_stream_duration_reached", ReasonDeadlineExceeded},
	{"UT", "upstream_request_timeout", ReasonRouteTimeout},
	{"SI", "stream_idle_timeout", ReasonIdleTimeout},
	{"DT", "duration_timeout", ReasonMaxConnectionAge},
	{"UPE", "upstream_protocol_error", ReasonServerProtocolError},
	{"UC", "upstream_connection_termination", ReasonServerClosed},
	{"UR", "upstream_remote_reset", ReasonServerReset},
	{"DPE", "downstream_protocol_error", ReasonClientProtocolError},
	{"DR", "downstream_remote_reset", ReasonClientCanceled},
	{"DC", "downstream_connection_termination", ReasonClientClosed},
	{"LR", "local_reset", ReasonSidecarReset},
	{"OM", "overload_manager", ReasonSidecarOverloaded},
	{"DO", "", ReasonDropped},
	{"RL", "rate_limited", ReasonRateLimitFilter},
	{"RLSE", "rate_limit_service_error", ReasonRateLimitServiceError},
	{"UAEX", "unauthorized_details", ReasonExternalAuthorization},
	{"IH", "invalid_envoy_request_headers", ReasonInvalidHeader},
	{"FI", "fault_injected", ReasonFaultInjected},
	{"NFCF", "no_filter_config_found", ReasonSidecarFilterMissing},
	{"LH", "failed_local_healthcheck", ReasonSidecarUnhealthy},
	{"URX", "upstream_retry_limit_exceeded", ReasonRetriesExhausted},
	{"DI", "delay_injected", ""},
	{"RFCF", "response_from_cache_filter", ""},
}

// The dynamic metadata of a call that the sidecar module has ended in place of its server, which Envoy cannot flag. The
// value is a comma, and then UC or UR.
const CutNamespace, CutKey = "fingerpost", "cut"

// These names replace the response flags of calls whose status alone would give them the wrong [Verdict]. The chart's
// recording rules list them too.
const (
	// StreamDeadline and StreamCanceled are for a stream that delivered messages until its deadline, or until its caller
	// canceled it. That is how a client renews a watch.
	StreamDeadline = "STREAM_DEADLINE"
	StreamCanceled = "STREAM_CANCELED"
	// Abandoned is for a call that its caller canceled after it had waited for longer than the method normally takes.
	Abandoned = "ABANDONED"
	// StatusInBody is for a response of gRPC-Web or of a Connect stream. Sidecars do not parse bodies.
	StatusInBody = "STATUS_IN_BODY"
)

var verdictFlags = map[string]ReasonCode{
	StreamDeadline: ReasonStreamDeadline,
	StreamCanceled: ReasonStreamCanceled,
	Abandoned:      ReasonAbandoned,
	StatusInBody:   ReasonStatusInBody,
}

// DecidesVerdict reports whether response flags are a name such as [Abandoned], or that of a [Rejection].
func DecidesVerdict(flags string) bool { return verdictFlags[flags] != "" || IsRejection(flags) }

// ReasonOf returns the reason for a comma-separated list of response flags, as in %RESPONSE_FLAGS%, or for a name
// that [DecidesVerdict].
//
// Envoy adds UO to a failed call if the retry budget denied its retry. The reason is then the failure itself.
func ReasonOf(flags string) ReasonCode {
	if flags == "" || flags == "-" {
		return ""
	}
	if reason := verdictFlags[flags]; reason != "" {
		return reason
	}
	for _, r := range Rejections {
		if r.Name == flags {
			return r.Reason
		}
	}
	names := strings.Split(flags, ",")
	var reason ReasonCode
	for _, f := range Flags {
		if f.Reason != "" && slices.Contains(names, f.Name) {
			if reason = f.Reason; f.Name != "UO" {
				break
			}
		}
	}
	return reason
}

// KnownFlags filters a comma-separated list of response flags to those in [Flags], and sorts it in that order.
func KnownFlags(flags string) string {
	if flags == "" || flags == "-" {
		return ""
	}
	names := strings.Split(flags, ",")
	var known []string
	for _, f := range Flags {
		if slices.Contains(names, f.Name) {
			known = append(known, f.Name)
		}
	}
	return strings.Join(known, ",")
}
