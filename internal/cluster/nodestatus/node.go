// Package nodestatus defines the rows of the admin API's /nodes: each node's state according to Kubernetes and
// according to the agents, and the effect on calls. It also merges the rows of several agents.
package nodestatus

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Node states according to Kubernetes.
const (
	Ready    = "Ready"
	NotReady = "NotReady"
)

// Node states according to the agents.
const (
	Answers = "answers"
	Silent  = "silent" // some observers receive no heartbeats
	Lost    = "lost"   // the observers agree that the node is unreachable
)

// Unknown is the state of a node for which Kubernetes or the agents have no information.
const Unknown = "unknown"

// Effects of a node's state on calls to its endpoints.
const (
	Routed    = "go there"
	Held      = "go on" // routed, although the node is NotReady
	NotRouted = "go elsewhere"
)

// Title returns a value of [Node.Agents] or [Node.Calls] as tables and messages show it. The values themselves are
// released JSON values.
func Title(value string) string {
	switch value {
	case Answers:
		return "reachable"
	case Lost:
		return "unreachable"
	case Routed, Held:
		return "routed"
	case NotRouted:
		return "not routed"
	}
	return value
}

// Node is a row of /nodes.
type Node struct {
	Name string `json:"node"`
	Zone string `json:"zone"`
	// Kubernetes is [Ready], [NotReady] or [Unknown]. Agents have no RBAC permission to read nodes, so they infer the
	// state from pods. The CLI queries the API server instead, if the user may read nodes.
	Kubernetes      string     `json:"kubernetes"`
	KubernetesSince *time.Time `json:"kubernetes_since"` // nil if unknown
	// Agents is [Answers], [Silent], [Lost], or [Unknown] if the node has no agent.
	Agents      string     `json:"agents"`
	AgentsSince *time.Time `json:"agents_since"` // nil if the state predates the reporting agent
	// LacksAgent is set if the node has an agent pod or a pod with mTLS, but no Ready agent.
	LacksAgent bool `json:"lacks_agent,omitempty"`
	// Endpoints counts the endpoints of Services on the node, ready or not.
	Endpoints int `json:"endpoints"`
	// Calls is the effect on calls to these endpoints: [Routed], [Held] or [NotRouted]. Reason explains it.
	Calls  string `json:"calls"`
	Reason string `json:"reason"`
	// Observers lists the nodes whose agents monitor this node. SilentTo lists the observers that receive no
	// heartbeats.
	Observers []string `json:"observers"`
	SilentTo  []string `json:"silent_to"`
	// Distrusts is set if so many nodes are silent that the reporting agent is probably partitioned itself.
	Distrusts bool `json:"distrusts"`
	// Views lists the states that different agents report. It is empty if all agents agree.
	Views []View `json:"views,omitempty"`
}

// View is a node state, with the agents that report it.
type View struct {
	State  string   `json:"state"`
	Agents []string `json:"agents"` // their nodes, sorted
}

// New returns the row for a node whose state is unknown.
func New(name string) Node {
	return Node{Name: name, Kubernetes: Unknown, Agents: Unknown, Observers: []string{}, SilentTo: []string{}}
}

// IsHeld reports whether the node's endpoints stay in use because agents can reach the node, although Kubernetes marks
// it NotReady. A node that is silent for only some observers is still reachable, and missed heartbeats at a partitioned
// agent are ignored.
func (n *Node) IsHeld() bool {
	isSilentToFew := n.Agents == Silent && (n.Distrusts || 2*len(n.SilentTo) <= len(n.Observers))
	return n.Kubernetes == NotReady && (n.Agents == Answers || isSilentToFew)
}

// Conclude derives Calls and Reason from the other fields.
func (n *Node) Conclude() {
	missed := fmt.Sprintf("%d of %s receive no heartbeats", len(n.SilentTo), format.Plural(len(n.Observers), "observer"))
	switch {
	case n.Agents == Lost:
		n.Calls, n.Reason = NotRouted, missed
	case n.IsHeld():
		n.Calls, n.Reason = Held, "the node is reachable, although Kubernetes marks it NotReady"
	case n.Kubernetes == NotReady:
		n.Calls, n.Reason = NotRouted, "the node is NotReady, and no agent receives its heartbeats"
	case n.Agents == Silent && n.Distrusts:
		n.Calls, n.Reason = Routed, "ignored, because this agent is partitioned from the cluster"
	case n.Agents == Silent:
		n.Calls, n.Reason = Routed, "only "+missed
	case n.LacksAgent:
		n.Calls, n.Reason = Routed, "the node has no ready agent, so its sidecars get no updates"
	case n.Agents == Unknown:
		n.Calls, n.Reason = Routed, "the node has no agent, so only its Kubernetes status applies"
	default:
		n.Calls, n.Reason = Routed, ""
	}
}
