package nodecache

import (
	"maps"
	"slices"
	"strings"
)

// NodeState is a node's reachability, as determined jointly by the agents.
type NodeState uint8

const (
	// NodeUnknown is the state of a node without an agent. It is the zero value.
	NodeUnknown NodeState = iota
	// NodeAnswers is the state of a reachable node.
	NodeAnswers
	// NodeLost is the state of an unreachable node.
	NodeLost
)

// String returns "unknown", "answers" or "lost".
func (s NodeState) String() string {
	switch s {
	case NodeAnswers:
		return "answers"
	case NodeLost:
		return "lost"
	}
	return "unknown"
}

// NodeLocation is the topology of an agent's node. Unknown fields are empty.
type NodeLocation struct {
	Zone, Region string
	// Near lists the known zones in the region, sorted. A zone belongs to only one region (see
	// topology.kubernetes.io/zone in the Kubernetes "Well-Known Labels").
	Near []string
}

// Equal reports whether two locations are the same in every field.
func (l NodeLocation) Equal(m NodeLocation) bool {
	return l.Zone == m.Zone && l.Region == m.Region && slices.Equal(l.Near, m.Near)
}

// NodeView summarizes what the directory knows about a node.
type NodeView struct {
	Name, Zone string // Zone is empty if unknown
	State      NodeState
	// Ready is set if any pod on the node is Ready, which implies that the node is Ready.
	Ready bool
	// NotReady is set if the node's pods show that the node is NotReady. Pod is one of those pods; the last transition
	// of its Ready condition gives the time.
	NotReady bool
	Pod      Name
	// Endpoints is the number of pods that are endpoints of a Service.
	Endpoints int
}

// Nodes returns the nodes that have pods, sorted by name. It scans all pods, releasing the lock between batches.
func (d *Directory) Nodes() []NodeView {
	nodes := map[string]*NodeView{}
	add := func(p *Pod) {
		if p.Node == "" {
			return
		}
		n := nodes[p.Node]
		if n == nil {
			n = &NodeView{Name: p.Node, State: d.nodeStates[p.Node]}
			nodes[p.Node] = n
		}
		endpoints := d.services.ofPod[p.UID]
		if n.Zone == "" {
			n.Zone = PodView{Pod: p, Endpoints: endpoints}.Zone()
		}
		if len(endpoints) > 0 {
			n.Endpoints++
		}
		switch {
		case p.NodeNotReady:
			n.NotReady, n.Pod = true, Name{p.Namespace, p.Name}
		case !p.isAbsent() && !p.Unready:
			n.Ready = true
		}
	}
	d.eachOwner(func(rec *ownerRecord) {
		for _, p := range rec.pods {
			add(p)
		}
	})
	eachRecord(d, d.notServing, add)
	views := make([]NodeView, 0, len(nodes))
	for _, n := range nodes {
		views = append(views, *n)
	}
	slices.SortFunc(views, func(a, b NodeView) int { return strings.Compare(a.Name, b.Name) })
	return views
}

// NotReadyNodes is like [Directory.Nodes], but returns only the nodes that are NotReady, without zones and counts. It scans
// only their pods.
func (d *Directory) NotReadyNodes() []NodeView {
	nodes := map[string]NodeView{}
	eachRecord(d, d.nodeNotReady, func(p *Pod) {
		nodes[p.Node] = NodeView{Name: p.Node, State: d.nodeStates[p.Node], NotReady: true, Pod: Name{p.Namespace, p.Name}}
	})
	return slices.SortedFunc(maps.Values(nodes), func(a, b NodeView) int { return strings.Compare(a.Name, b.Name) })
}

// SetNodeStates replaces the state of all nodes. Nodes missing from states become NodeUnknown. Subscribers are notified
// of the owners and Services whose endpoints change.
//
// Until the first call, every node is considered reachable, so an agent that starts while all nodes are NotReady
// withdraws no endpoints.
func (d *Directory) SetNodeStates(states map[string]NodeState) {
	d.mu.Lock()
	old := d.nodeStates
	d.nodeStates = maps.Clone(states)
	if d.nodeStates == nil {
		d.nodeStates = map[string]NodeState{}
	}
	d.mu.Unlock()
	if !maps.Equal(old, states) || old == nil {
		d.updateNodeNotReady()
	}
	changed := map[string]bool{} // nodes that became or stopped being unreachable
	for node, state := range states {
		if (state == NodeLost) != (old[node] == NodeLost) {
			changed[node] = true
		}
	}
	for node, state := range old {
		if state == NodeLost && states[node] != NodeLost {
			changed[node] = true
		}
	}
	if len(changed) > 0 {
		d.notifyOfNodes(changed)
	}
}

// notifyOfNodes notifies subscribers of the owners and Services with endpoints on the nodes.
func (d *Directory) notifyOfNodes(nodes map[string]bool) {
	for node := range nodes {
		d.mu.RLock()
		for _, p := range d.podsByNode[node] {
			d.notifyOwner(p.Owner)
			d.servicesOfPodChanged(p)
		}
		d.mu.RUnlock()
	}
	eachRecord(d, d.services.slices, func(rec *sliceRecord) {
		if rec.ports == nil || rec.ports.Selects {
			return // all of its endpoints are pods, which were handled above
		}
		for i := range rec.slice.Endpoints {
			if nodes[rec.slice.Endpoints[i].Node] {
				d.serviceChanged(Name{rec.slice.Namespace, rec.slice.Service})
				return
			}
		}
	})
}

// updateNodeNotReady reevaluates the pods on NotReady nodes after a change in node reachability.
func (d *Directory) updateNodeNotReady() {
	d.mu.RLock()
	uids := slices.Collect(maps.Keys(d.nodeNotReady))
	d.mu.RUnlock()
	for batch := range slices.Chunk(uids, 128) {
		d.mu.Lock()
		for _, uid := range batch {
			if p := d.nodeNotReady[uid]; p != nil {
				d.upsertPod(p)
			}
		}
		d.mu.Unlock()
	}
}

// applyReadiness returns the pod with its effective state, which can differ for a pod that is not Ready or has just
// become Ready. d.mu must be held. A pod that is not Ready is:
//
//   - Serving and Unready if all its Services set publishNotReadyAddresses.
//   - OnNotReadyNode if the only cause is a NotReady node that is still reachable. Once the pod is Ready again, it keeps
//     this state until its EndpointSlices catch up.
//   - Absent otherwise.
func (d *Directory) applyReadiness(p *Pod) *Pod {
	endpoints := d.services.ofPod[p.UID]
	state, reason, unready := Serving, "", false
	switch old := d.pods[p.UID]; {
	case p.State == Serving && !p.Unready, p.State == OnNotReadyNode && !p.NodeNotReady: // the pod is Ready
		isBehind := func(e PodEndpoint) bool { return !e.Ready }
		if old != nil && old.State == OnNotReadyNode && slices.ContainsFunc(endpoints, isBehind) {
			state = OnNotReadyNode
		}
	case !p.Unready && p.State != OnNotReadyNode && (p.State != Absent || p.Reason != ReasonNotReady || !p.Addr.IsValid()):
		return p
	case areAllPublished(endpoints):
		unready = true
	case p.NodeNotReady && (d.nodeStates == nil || d.nodeStates[p.Node] == NodeAnswers):
		state = OnNotReadyNode
	default:
		state, reason = Absent, ReasonNotReady
	}
	if p.State == state && p.Reason == reason && p.Unready == unready {
		return p
	}
	q := *p
	q.State, q.Reason, q.Unready = state, reason, unready
	return &q
}
