// Package agents fans out admin API requests to the agents of a cluster, and merges their responses.
package agents

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
)

// Agent is an agent of the cluster.
type Agent struct {
	Node    string
	Pod     string // pod name, in the agents' namespace
	Address netip.Addr
	Ready   bool
	Ending  bool // the pod is being deleted, as during an upgrade
	// Down is why the pod does not run, such as an image that cannot be pulled. Such an agent cannot be queried.
	Down string
}

// NewAgent returns the agent that runs in a pod. Its address is the zero value until the pod has a host IP.
func NewAgent(pod *corev1.Pod) Agent {
	a := Agent{Node: nodeOf(pod), Pod: pod.Name, Ending: pod.DeletionTimestamp != nil}
	a.Address, _ = netip.ParseAddr(pod.Status.HostIP)
	a.Ready = podstatus.IsReady(pod)
	if !a.Ready && pod.Status.Phase != corev1.PodRunning {
		a.Down = fmt.Sprintf("pod %s is not running: %s", pod.Name,
			cmp.Or(pod.Status.Reason, podstatus.ExplainUnready(pod).Reason, string(pod.Status.Phase)))
	}
	return a
}

// nodeOf returns the node of a DaemonSet's pod. Until the pod is scheduled, only its affinity names the node.
func nodeOf(pod *corev1.Pod) string {
	a := pod.Spec.Affinity
	if pod.Spec.NodeName != "" || a == nil || a.NodeAffinity == nil {
		return pod.Spec.NodeName
	}
	required := cmp.Or(a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, &corev1.NodeSelector{})
	for _, term := range required.NodeSelectorTerms {
		for _, f := range term.MatchFields {
			if f.Operator == corev1.NodeSelectorOpIn && len(f.Values) == 1 { // the only field is metadata.name
				return f.Values[0]
			}
		}
	}
	return ""
}

// OnePerNode returns each node's agent that is most likely to respond, sorted by node. During an upgrade, a node can
// have two. It modifies its argument.
func OnePerNode(all []Agent) []Agent {
	all = slices.DeleteFunc(all, func(a Agent) bool { return a.Node == "" })
	slices.SortFunc(all, func(a, b Agent) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), compareHealth(a, b), cmp.Compare(a.Pod, b.Pod))
	})
	return slices.CompactFunc(all, func(a, b Agent) bool { return a.Node == b.Node })
}

// compareHealth orders agents by how likely they are to respond, most likely first.
func compareHealth(a, b Agent) int {
	last := map[bool]int{true: 1}
	return cmp.Or(last[!a.Ready]-last[!b.Ready], last[a.Down != ""]-last[b.Down != ""], last[a.Ending]-last[b.Ending])
}

// Client sends requests to the agents of a cluster. The CLI implements it with pod exec, and the controller with TLS.
// It is safe for concurrent use.
type Client interface {
	// Agents returns the result of [OnePerNode], including the agents that are down.
	Agents(context.Context) ([]Agent, error)
	// Get returns the response of an agent's admin API for a path such as /services.
	Get(ctx context.Context, a Agent, path string, query url.Values) ([]byte, error)
}
