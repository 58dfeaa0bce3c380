package explain

import (
	"cmp"
	"fmt"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// AbsentPod is a pod of the provider or the called Service that is excluded from load balancing.
type AbsentPod struct {
	Pod  string `json:"pod"` // namespace/name, or an address without a pod
	Node string `json:"node"`
	Why  string `json:"why"`
}

// Fact is one line of an explanation.
type Fact struct {
	What string `json:"what"`
	Says string `json:"says"`
}

// Share is one weighted backend of a route rule.
type Share struct {
	Service string `json:"service"` // namespace/name of the backend; empty if it is not a Service
	Port    uint16 `json:"port"`
	Weight  uint32 `json:"weight"`  // relative to the sum of all weights
	Cluster string `json:"cluster"` // empty if the backend is not permitted or does not exist
	// Code is the predicted status, as in [Call]. Why is the reason, and is empty for OK.
	Code string `json:"code"`
	Why  string `json:"why"`
}

// Waited is the response of /wait. It reports whether a gRPC service can be called.
type Waited struct {
	// Done is set once the service has an endpoint and all subscribed clients have acknowledged it.
	Done bool `json:"done"`
	// Failed is set if waiting is pointless, because a client rejected a resource or the source is stale.
	Failed bool `json:"failed"`
	// Reason describes in one line what failed or is pending.
	Reason string `json:"reason"`
}

// ReportedCalls has the metrics of one method, as reported by the sidecars of the caller's workload on this node.
type ReportedCalls struct {
	// Missing is the reason why there are no metrics, or empty if there are some.
	Missing string `json:"missing"`
	// Calls and Failed count calls in the last minute. Outcomes breaks them down by status and reason.
	Calls    uint64              `json:"calls"`
	Failed   uint64              `json:"failed"`
	Outcomes []callstats.Outcome `json:"outcomes"`
	// LastFailed is the pod's most recent call with a status other than OK, or null if the agent has none on record.
	LastFailed *callstats.Call `json:"last_failed"`
}

// VerdictPrefix returns the text that precedes the configuration's verdict for a value of [Explanation.Failing]. It
// returns "" if failing is empty.
func VerdictPrefix(failing string) string {
	if failing == "" {
		return ""
	}
	return "FAILING: " + failing + ". Configuration: "
}

// DetectedPort is an unmarked Service port that is load-balanced because HTTP/2 was detected.
type DetectedPort struct {
	Namespace string `json:"namespace"`
	Service   string `json:"service"`
	Port      uint16 `json:"port"`
	OptOut    string `json:"opt_out"` // the shell command that ends the detection
}

func (p DetectedPort) String() string {
	return fmt.Sprintf("port %d of Service %s/%s", p.Port, p.Namespace, p.Service)
}

// UnmarkedPort is a port that is not marked as gRPC, but may serve it.
type UnmarkedPort struct {
	Namespace string `json:"namespace"`
	// Object is the Service, or the workload or pod if no Service has the port, such as service/cart.
	Object string `json:"object"`
	Port   uint16 `json:"port"`
	// Command marks the port as gRPC. Warning describes which calls can fail as a result.
	Command string `json:"command"`
	Warning string `json:"warning,omitempty"`

	isLikelyOther bool // its name or appProtocol suggests another protocol
}

// String returns a phrase such as "port 80 of service/cart in namespace shop".
func (p UnmarkedPort) String() string {
	return fmt.Sprintf("port %d of %s in namespace %s", p.Port, p.Object, p.Namespace)
}

func (p UnmarkedPort) compare(q UnmarkedPort) int {
	return cmp.Or(cmp.Compare(p.Namespace, q.Namespace), cmp.Compare(p.Object, q.Object), cmp.Compare(p.Port, q.Port))
}
