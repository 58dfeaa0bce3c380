package callstats

import (
	"fmt"
	"strings"
)

const (
	endedByServer  = "the service: %s ended the call without a response; see the server's logs and restart count"
	endedBySidecar = "the proxy: the caller's sidecar ended the call; see its logs"
)

// causes maps a failed call's reason to the component at fault and a next step. %s is the endpoint.
var causes = map[ReasonCode]string{
	ReasonConnectionRefused: "the service: nothing is listening on %s; " +
		"make sure that the server is running on that address and port",
	ReasonConnectionFailed: "the network: failed to connect to %s; " +
		"run fingerpost diagnostics paths -o wide, and check whether a NetworkPolicy blocks the connection",
	ReasonCircuitBreaker: "the configuration: the workload's limit of concurrent calls or retries was reached; " +
		"see fingerpost.dev/max-requests and fingerpost.dev/retry-budget",
	ReasonRouteTimeout:         "the configuration: %s did not respond within the route's timeout",
	ReasonDeadlineExceeded:     "the service: %s did not respond within the call's deadline; run fingerpost top",
	ReasonIdleTimeout:          "the service: %s sent no data within the idle timeout; see the server's logs",
	ReasonServerProtocolError:  endedByServer,
	ReasonServerClosed:         endedByServer,
	ReasonServerReset:          endedByServer,
	ReasonSidecarReset:         endedBySidecar,
	ReasonSidecarOverloaded:    endedBySidecar,
	ReasonSidecarUnhealthy:     endedBySidecar,
	ReasonSidecarFilterMissing: endedBySidecar,

	ReasonDenied:      "the configuration: an AuthorizationPolicy denied the call; run fingerpost authz denials",
	ReasonShed:        "the service: it is overloaded, so the caller's sidecar shed the call; add replicas or reduce the load",
	ReasonRateLimited: "the configuration: the caller exceeded its rate limit; see the server's fingerpost.dev/rate-limits",
}

// Cause attributes a failed call to the service, the network, the configuration or the proxy, and suggests a next step.
// It returns "" if the call has too little information, for example because it reached no endpoint.
func (c *Call) Cause() string {
	reason := c.Why()
	if reason.Code == ReasonNoReadyEndpoint {
		return "the service: " + reason.String() + "; scale up its workload, or check why the pods are not ready"
	}
	where := c.Address
	if c.Callee.Pod != "" {
		where += fmt.Sprintf(" (pod %s/%s)", c.Callee.Namespace, c.Callee.Pod)
	} else if where != "" && c.Service != "" {
		where += " (Service " + c.Service + ")"
	}
	if reason.Code == "" && where != "" {
		return fmt.Sprintf("the service: %s returned %s; see the server's logs", where, strings.TrimSuffix(c.Status+": "+c.Message, ": "))
	}
	text := causes[reason.Code]
	if where == "" && strings.Contains(text, "%s") {
		return ""
	}
	return strings.ReplaceAll(text, "%s", where)
}
