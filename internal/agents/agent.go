// Package agents asks the agents of a whole cluster, and makes one answer of theirs.
package agents

import (
	"context"
	"net/netip"
	"net/url"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/podstatus"
)

// Agent is an agent of the cluster.
type Agent struct {
	Node    string
	Pod     string // its name, in the namespace of the agents
	Address netip.Addr
	Ready   bool
	Ending  bool // the pod is being deleted, as during an upgrade
}

// NewAgent returns the agent that runs in a pod. Its address is the zero value until the pod has a host IP.
func NewAgent(pod *corev1.Pod) Agent {
	a := Agent{Node: pod.Spec.NodeName, Pod: pod.Name, Ending: pod.DeletionTimestamp != nil}
	a.Address, _ = netip.ParseAddr(pod.Status.HostIP)
	a.Ready = podstatus.IsReady(pod)
	return a
}

// Client reaches the agents of a cluster. The command line does so by kubectl exec, the controller by TLS.
// It is safe for concurrent use.
type Client interface {
	// Agents returns the agents, sorted by node.
	Agents(context.Context) ([]Agent, error)
	// Get returns the answer of an agent's admin API, such as that to /services.
	Get(ctx context.Context, a Agent, path string, query url.Values) ([]byte, error)
}
