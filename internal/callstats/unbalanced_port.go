package callstats

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// UnbalancedPort is an unmarked Service port to which a workload sends HTTP/2 that its sidecars do not load-balance.
type UnbalancedPort struct {
	Caller  Party            `json:"caller"`
	Service string           `json:"service"` // NAMESPACE/NAME
	Port    uint16           `json:"port"`
	Reason  UnbalancedReason `json:"reason"`
	// Marking is zero if the user may not see the Service's namespace.
	Marking Marking `json:"marking,omitzero"`
}

// UnbalancedReason is a stable code for why detection does not load-balance a port.
type UnbalancedReason string

// The values of [UnbalancedReason].
const (
	UnbalancedDisabled    UnbalancedReason = "disabled"
	UnbalancedTLS         UnbalancedReason = "mtls"
	UnbalancedService     UnbalancedReason = "service"
	UnbalancedUnconfirmed UnbalancedReason = "unconfirmed"
	UnbalancedOneEndpoint UnbalancedReason = "one-endpoint"
)

// unbalancedTexts has the cause of each reason, and any alternative to marking the port.
var unbalancedTexts = map[UnbalancedReason]struct{ cause, alternative string }{
	UnbalancedDisabled:    {"", "set the Helm value redirect.balanceDetectedPorts=true"},
	UnbalancedTLS:         {"the caller has mTLS", ""},
	UnbalancedService:     {"the Service is global, or has a route, a strict pod or an identity port", ""},
	UnbalancedUnconfirmed: {"the connection predates the agent", "restart the caller"},
	UnbalancedOneEndpoint: {"the caller can use only one endpoint", ""},
}

// Marking describes how to mark a Service port as gRPC.
type Marking struct {
	AppProtocol string `json:"app_protocol"`
	Warning     string `json:"warning"` // which calls can fail as a result
}

// Command returns the shell command that marks a port of a Service (NAMESPACE/NAME).
func (m Marking) Command(service string, port uint16) string {
	namespace, name, _ := strings.Cut(service, "/")
	patch := fmt.Sprintf(`{"spec":{"ports":[{"port":%d,"appProtocol":%q}]}}`, port, m.AppProtocol)
	return shell.Command("kubectl -n %s patch service/%s -p %s", namespace, name, patch)
}

// SortUnbalanced sorts the ports, and removes duplicates.
func SortUnbalanced(ports []UnbalancedPort) []UnbalancedPort {
	slices.SortFunc(ports, func(p, q UnbalancedPort) int {
		return cmp.Or(cmp.Compare(p.Service, q.Service), cmp.Compare(p.Port, q.Port), cmp.Compare(p.Reason, q.Reason),
			cmp.Compare(p.Caller.String(), q.Caller.String()))
	})
	return slices.Compact(ports)
}

// Problem returns the port as a problem of its caller.
func (p UnbalancedPort) Problem() diagnosis.Problem {
	kind := diagnosis.PortUnmarked
	if p.Reason == UnbalancedOneEndpoint {
		kind = diagnosis.SingleEndpoint
	}
	problem := kind.Raise("HTTP/2 requests to port %d of Service %s are not load-balanced: the port is unmarked",
		p.Port, p.Service).To(p.Service).For(diagnosis.Subject{Namespace: p.Caller.Namespace, Workload: p.Caller.Workload})
	texts := unbalancedTexts[p.Reason]
	if texts.cause != "" {
		problem.Detail += ", and " + texts.cause
	}
	if m := p.Marking; m != (Marking{}) {
		problem.Remedy = fmt.Sprintf("set the port's appProtocol to %s (%s)", m.AppProtocol, m.Warning)
		problem.Command = m.Command(p.Service, p.Port)
	}
	if texts.alternative != "" {
		problem.Remedy = texts.alternative + ", or " + problem.Remedy
	}
	return problem
}

// HeadlessFlow is HTTP/2 traffic to the pods of a headless Service that no sidecar parses.
type HeadlessFlow struct {
	Caller Party `json:"caller"`
	Callee Party `json:"callee"`
	// Service is NAMESPACE/NAME.
	Service string `json:"service"`
}
