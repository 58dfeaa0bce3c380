package callstats

import (
	"cmp"
	"fmt"
	"strings"
)

const (
	endedByServer  = "the service: %s ended the call without a response; see the server's logs and restart count"
	endedBySidecar = "the proxy: the caller's sidecar ended the call; see its logs"
)

// causes maps a failed call's reason to the component at fault and a next step. %s is the endpoint. An entry without a
// detail applies to every other detail.
var causes = map[string]string{
	ReasonOf("UF") + ": connection refused": "the service: nothing is listening on %s; " +
		"make sure that the server is running on that address and port",
	ReasonOf("UF"): "the network: failed to connect to %s; " +
		"run fingerpost diagnostics paths -o wide, and check whether a NetworkPolicy blocks the connection",
	ReasonOf("UO"): "the configuration: the workload's limit of concurrent calls or retries was reached; " +
		"see fingerpost.dev/max-requests and fingerpost.dev/retry-budget",
	ReasonOf("UT"):    "the configuration: %s did not respond within the route's timeout",
	ReasonOf("UMSDR"): "the service: %s did not respond within the call's deadline; run fingerpost top",
	ReasonOf("SI"):    "the service: %s sent no data within the idle timeout; see the server's logs",
	ReasonOf("UPE"):   endedByServer,
	ReasonOf("UC"):    endedByServer,
	ReasonOf("UR"):    endedByServer,
	ReasonOf("LR"):    endedBySidecar,
	ReasonOf("OM"):    endedBySidecar,
	ReasonOf("LH"):    endedBySidecar,
	ReasonOf("NFCF"):  endedBySidecar,
}

// NoEndpoint returns the [Outcome.Reason] for calls to a Kubernetes Service (NAMESPACE/NAME) without ready endpoints.
func NoEndpoint(service string) string { return "Service " + service + noEndpoint }

const noEndpoint = " has no ready endpoint"

// Cause attributes a failed call to the service, the network, the configuration or the proxy, and suggests a next step.
// It returns "" if the call has too little information, for example because it reached no endpoint.
func (c *Call) Cause() string {
	if strings.HasSuffix(c.Reason, noEndpoint) {
		return "the service: " + c.Reason + "; scale up its workload, or check why the pods are not ready"
	}
	if r := rejectionFor(c.Reason); r != nil {
		return r.Cause
	}
	where := c.Address
	if c.Callee.Pod != "" {
		where += fmt.Sprintf(" (pod %s/%s)", c.Callee.Namespace, c.Callee.Pod)
	} else if where != "" && c.Service != "" {
		where += " (Service " + c.Service + ")"
	}
	if c.Reason == "" && where != "" {
		return fmt.Sprintf("the service: %s returned %s; see the server's logs", where, strings.TrimSuffix(c.Status+": "+c.Message, ": "))
	}
	reason, _, _ := strings.Cut(c.Reason, ": ")
	text := cmp.Or(causes[c.Reason], causes[reason])
	if where == "" && strings.Contains(text, "%s") {
		return ""
	}
	return strings.ReplaceAll(text, "%s", where)
}
