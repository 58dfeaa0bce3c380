package explain

import (
	"cmp"
	"fmt"
)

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
