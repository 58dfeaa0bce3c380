package kube

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// AgentState is the state of an agent's pod.
type AgentState uint8

// Agent states, in order of preference.
const (
	AgentReady    AgentState = iota
	AgentStarting            // the pod is not Ready
	AgentLeaving             // the pod is being deleted, and still Ready
)

// String returns ready, starting or leaving.
func (s AgentState) String() string { return [...]string{"ready", "starting", "leaving"}[s] }

// AgentPod is a non-terminated agent pod that has the [PeerAnnotation].
type AgentPod struct {
	Name, UID  string
	Node, Zone string // spec.nodeName; Zone can be empty
	Created    time.Time
	At         netip.AddrPort // the pod's primary IP and the port from the annotation
	Key        string         // from the annotation; empty if the agent uses certificates
	State      AgentState
}

// compare orders the pods on one node so that the pod serving the peer port comes first. Of two Ready pods, the older
// one holds the port until it exits.
func (p AgentPod) compare(o AgentPod) int {
	return cmp.Or(cmp.Compare(p.State, o.State), p.Created.Compare(o.Created), cmp.Compare(p.UID, o.UID))
}

// Agents tracks agent pods by node. Any pod in the agents' namespace with the [PeerAnnotation] is trusted, because
// anyone who can create pods there could create an agent anyway. Its methods are safe for concurrent use.
type Agents struct {
	namespace string
	wake      chan struct{} // capacity 1

	// mu protects the fields below.
	mu      sync.Mutex
	nodes   map[string][]AgentPod // sorted by compare; no entry is empty
	changed map[string]struct{}   // nodes that changed since TakeChanges
}

func newAgents(namespace string) *Agents {
	return &Agents{namespace: namespace, wake: make(chan struct{}, 1), nodes: map[string][]AgentPod{}, changed: map[string]struct{}{}}
}

// Changed returns a channel that is ready when TakeChanges has something to return.
func (a *Agents) Changed() <-chan struct{} { return a.wake }

// TakeChanges returns the current agents of each node that changed since the last call. Connect to the first agent in
// each list. An empty list means that the node no longer has an agent.
func (a *Agents) TakeChanges() map[string][]AgentPod {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := make(map[string][]AgentPod, len(a.changed))
	for node := range a.changed {
		out[node] = slices.Clone(a.nodes[node])
	}
	clear(a.changed)
	return out
}

// Nodes returns the nodes that have an agent, sorted.
func (a *Agents) Nodes() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.nodes))
}

// check returns an error if the pod has an invalid peer annotation.
func (a *Agents) check(r *podrecord.Pod) error {
	if !a.isAgent(r) {
		return nil
	}
	_, _, err := annotations.ParsePeer(r.Peer())
	return err
}

// isAgent reports whether the pod is in the agents' namespace and has the peer annotation. r may be nil.
func (a *Agents) isAgent(r *podrecord.Pod) bool {
	return a != nil && r != nil && r.Peer() != "" && r.Namespace == a.namespace
}

// agentPod converts a cached pod. It returns false if the pod is not an agent or has terminated.
func (a *Agents) agentPod(r *podrecord.Pod) (AgentPod, bool) {
	if !a.isAgent(r) {
		return AgentPod{}, false
	}
	port, key, err := annotations.ParsePeer(r.Peer())
	if err != nil || r.Node == "" || !r.Addr.IsValid() {
		return AgentPod{}, false
	}
	p := AgentPod{Name: r.Name, UID: r.UID, Node: r.Node, Zone: r.Zone, Created: r.Created, At: netip.AddrPortFrom(r.Addr, port), Key: key}
	switch {
	case r.State == nodecache.Draining:
		p.State = AgentLeaving
	case r.NodeNotReady: // the node may still be reachable
	case r.State == nodecache.Absent && r.Reason == ReasonNotReady:
		p.State = AgentStarting
	case r.State != nodecache.Serving:
		return AgentPod{}, false
	}
	return p, true
}

// update applies a pod change; before and now may be nil. It does nothing on a nil Agents or for non-agent pods. With a
// relayed pod watch, each change arrives twice.
func (a *Agents) update(before, now *podrecord.Pod) {
	old, was := a.agentPod(before)
	p, is := a.agentPod(now)
	if old == p {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if was {
		a.setNode(old.Node, slices.DeleteFunc(a.nodes[old.Node], func(o AgentPod) bool { return o.Name == old.Name && o.UID == old.UID }))
	}
	if is {
		others := slices.DeleteFunc(a.nodes[p.Node], func(o AgentPod) bool { return o.Name == p.Name && o.UID == p.UID })
		a.setNode(p.Node, append(others, p))
	}
	notify.Wake(a.wake)
}

// setNode sets the agents of a node. a.mu must be held.
func (a *Agents) setNode(node string, pods []AgentPod) {
	slices.SortFunc(pods, AgentPod.compare)
	if a.nodes[node] = pods; len(pods) == 0 {
		delete(a.nodes, node)
	}
	a.changed[node] = struct{}{}
}
