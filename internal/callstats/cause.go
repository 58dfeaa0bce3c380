package callstats

import (
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// Cause is why a call failed, as far as the call itself shows.
type Cause struct {
	// Component is at fault: the service, the network, the configuration, the client or the proxy.
	Component string
	// What states what was observed, and Fix is the next step.
	What, Fix string
}

const (
	theService       = "the service"
	theConfiguration = "the configuration"
	readServerLogs   = "see the server's logs"
)

var (
	endedByServer  = Cause{theService, "%s ended the call without a response", readServerLogs + " and restart count"}
	endedBySidecar = Cause{"the proxy", "the caller's sidecar ended the call", "see the sidecar's logs"}
	endedByClient  = Cause{
		"the client", "the client canceled the call before it was complete",
		"see the client's log, for example for a response above its size limit",
	}
)

// causes has the cause for each reason. %s is the endpoint.
var causes = map[ReasonCode]Cause{
	ReasonConnectionRefused: {
		theService, "nothing is listening on %s", "make sure that the server is running on that address and port",
	},
	ReasonConnectionFailed: {
		"the network", "failed to connect to %s",
		"run fingerpost diagnostics paths -o wide, and check whether a NetworkPolicy blocks the connection",
	},
	ReasonCircuitBreaker: {
		theConfiguration, "the workload's limit of concurrent calls or retries was reached",
		"see fingerpost.dev/max-requests and fingerpost.dev/retry-budget",
	},
	ReasonRouteTimeout: {
		theConfiguration, "a route's timeout ended the call", "raise or remove the timeouts of the route's rule",
	},
	ReasonDeadlineExceeded: {
		theService, "%s missed the client's deadline",
		"raise the deadline if it is too short, or find out why the server is slow",
	},
	ReasonAbandoned: {
		theService, "%s kept the client waiting until it gave up",
		"find out why the server is slow or hangs, or raise the client's timeout if it is too short",
	},
	ReasonRetriesExhausted:    {theService, "%s failed the last attempt", readServerLogs},
	ReasonIdleTimeout:         {theService, "%s sent no data within the idle timeout", readServerLogs},
	ReasonServerProtocolError: endedByServer,
	ReasonServerClosed: {
		theService, endedByServer.What, endedByServer.Fix + ", and check that it accepts plaintext HTTP/2 on that port",
	},
	ReasonServerReset:          endedByServer,
	ReasonClientCanceled:       endedByClient,
	ReasonClientClosed:         endedByClient,
	ReasonSidecarReset:         endedBySidecar,
	ReasonSidecarOverloaded:    endedBySidecar,
	ReasonSidecarUnhealthy:     endedBySidecar,
	ReasonSidecarFilterMissing: endedBySidecar,

	ReasonDenied: {theConfiguration, "an AuthorizationPolicy denied the call", "run fingerpost authz denials"},
	ReasonShed: {
		theService, "the server is overloaded, so the caller's sidecar shed the call", "add replicas or reduce the load",
	},
	ReasonRateLimited: {
		theConfiguration, "the caller exceeded its rate limit", "see the server's fingerpost.dev/rate-limits",
	},
}

// Cause returns [Call.Diagnose] in one line, or "".
func (c *Call) Cause() string { return c.Diagnose().String() }

func (c Cause) String() string {
	if c.What == "" {
		return ""
	}
	return c.Component + ": " + c.What + "; " + c.Fix
}

// Diagnose returns the cause of a call that was not OK. It returns the zero value if the call has too little
// information, for example because it reached no endpoint.
func (c *Call) Diagnose() Cause { return c.DiagnoseAt(c.describeEndpoint()) }

// DiagnoseAt is like [Call.Diagnose], with another subject than the call's endpoint, such as "all 3 pods".
func (c *Call) DiagnoseAt(where string) Cause {
	reason := c.Why()
	if reason.Code == ReasonNoReadyEndpoint {
		return Cause{theService, reason.String(), "scale up its workload, or check why the pods are not ready"}
	}
	if c.failedBehindServersSidecar() && where != "" {
		return Cause{
			theService, "the application does not accept connections from its own sidecar at " + where,
			"make sure that the server is running, and listens on 0.0.0.0 and on the Service's targetPort",
		}
	}
	isServersStatus := reason.Code == "" || reason.Code == ReasonDeadlineExceeded && !c.MissedDeadline()
	if isServersStatus && where != "" {
		return Cause{theService, where + " returned " + withDetail(c.Status, c.Message), readServerLogs}
	}
	cause := causes[reason.Code]
	if where == "" && strings.Contains(cause.What, "%s") {
		return Cause{}
	}
	cause.What = strings.Replace(cause.What, "%s", where, 1)
	switch {
	case cause.What == "":
	case reason.Code == ReasonDeadlineExceeded:
		cause.What += " of " + FormatSeconds(c.Deadline)
	case reason.Code == ReasonAbandoned && c.Seconds > 0:
		cause.What += " after " + FormatSeconds(c.Seconds)
	case reason.Code == ReasonDenied, reason.Code == ReasonRetriesExhausted: // the message has the details
		cause.What = withDetail(cause.What, c.Message)
	default:
		cause.What = withDetail(cause.What, reason.Detail)
	}
	return cause
}

// envoyConnectFailure is Envoy's name for a reset reason, with which its local replies end.
const envoyConnectFailure = "remote connection failure"

// failedBehindServersSidecar reports whether a server's sidecar responded that it could not connect to its application.
// That reply has no response flag in the caller's sidecar, unless the retries ran out.
func (c *Call) failedBehindServersSidecar() bool {
	code := c.Why().Code
	isServersReply := code == "" || code == ReasonRetriesExhausted
	isFromSidecar := strings.HasSuffix(c.Address, fmt.Sprint(":", mtls.Port))
	return isServersReply && isFromSidecar && strings.HasSuffix(c.Message, envoyConnectFailure)
}

func (c *Call) describeEndpoint() string {
	switch {
	case c.Callee.Pod != "":
		return fmt.Sprintf("%s (pod %s/%s)", c.Address, c.Callee.Namespace, c.Callee.Pod)
	case c.Address != "" && c.Service != "":
		return c.Address + " (Service " + c.Service + ")"
	}
	return c.Address
}
