package detection

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Detection states that a workload has spoken HTTP/2 to an unmarked port.
type Detection struct {
	Port
	Client Client    `json:"client,omitzero"`
	Seen   time.Time `json:"seen,omitzero"` // the last HTTP/2 traffic, to within renewAfter
	// HadChoice is set once this agent has load-balanced the port for the client. It is not sent to peers.
	HadChoice bool `json:"hadChoice,omitempty"`
}

// Port is a port of a Service.
type Port struct {
	Namespace string `json:"namespace"`
	Service   string `json:"service"`
	UID       string `json:"uid"` // of the Service
	Port      uint16 `json:"port"`
}

// PortOf returns a port of a Service.
func PortOf(s *nodecache.ServiceView, port uint16) Port {
	return Port{Namespace: s.Namespace, Service: s.Name, UID: s.UID, Port: port}
}

// ServiceName returns the name of the port's Service.
func (p Port) ServiceName() nodecache.Name {
	return nodecache.Name{Namespace: p.Namespace, Name: p.Service}
}

// Client is a calling workload, with all its revisions.
type Client struct {
	Namespace string `json:"namespace"`
	Workload  string `json:"workload"` // KIND/NAME
}

// AllClients is the client of a stored detection that names none. Such a detection is never renewed, but each
// workload that uses it for HTTP/2 gets its own.
var AllClients = Client{}

// ClientOf returns a pod's workload. A CronJob stands for its Jobs.
func ClientOf(pod *nodecache.Pod) Client {
	party := callstats.Party{Namespace: pod.Namespace, Workload: format.Manager(pod.Common).String()}.Stable()
	return Client{Namespace: party.Namespace, Workload: party.Workload}
}

// lastingKinds are the workloads whose new pods keep their client. Pipelines give each Job, Workflow or Pod a new name.
var lastingKinds = []string{"Deployment", "StatefulSet", "DaemonSet", "CronJob", "Rollout", "ReplicaSet", "ReplicationController"}

// otherPods is the workload that stands for all others in a namespace. Agents know the service account only of mTLS pods.
const otherPods = "Pod/*"

// Lasting returns the client under which this client's new detections are recorded.
func (c Client) Lasting() Client {
	kind, _, _ := strings.Cut(c.Workload, "/")
	if c != AllClients && !slices.Contains(lastingKinds, kind) {
		c.Workload = otherPods
	}
	return c
}

func (c Client) String() string {
	if c.Workload == otherPods {
		return "Jobs and other pods without a lasting workload in namespace " + c.Namespace
	}
	return fmt.Sprintf("%s in namespace %s", c.Workload, c.Namespace)
}
