package nodecache

import (
	"maps"
	"slices"
	"strings"
)

// NodeState is what the agents know of a node together.
type NodeState uint8

const (
	// NodeUnknown is the state of a node without an agent. It is the zero value.
	NodeUnknown NodeState = iota
	// NodeAnswers is the state of a node whose host answers.
	NodeAnswers
	// NodeLost is the state of a node that does not answer.
	NodeLost
)

// String is unknown, answers or lost.
func (s NodeState) String() string {
	switch s {
	case NodeAnswers:
		return "answers"
	case NodeLost:
		return "lost"
	}
	return "unknown"
}

// NodeLocation is where the node of an agent is. Its fields are empty if unknown.
type NodeLocation struct {
	Zone, Region string
	// Near are the known zones of the region, sorted. No zone is in two regions (Kubernetes,
	// "Well-Known Labels", topology.kubernetes.io/zone).
	Near []string
}

// Equal reports whether two locations are the same in every field.
func (l NodeLocation) Equal(m NodeLocation) bool {
	return l.Zone == m.Zone && l.Region == m.Region && slices.Equal(l.Near, m.Near)
}

// NodeView says what the directory knows of a node.
type NodeView struct {
	Name, Zone string // Zone is empty if unknown
	State      NodeState
	// Ready is set if a pod of the node is Ready, so that Kubernetes calls the node Ready.
	Ready bool
	// NotReady is set if Kubernetes calls the node NotReady, by its pods. Pod is one of them: the
	// transition of its condition Ready says since when.
	NotReady bool
	Pod      Name
	// Endpoints counts the pods to which a Service leads.
	Endpoints int
}

// Nodes returns the nodes that have pods, sorted by name. It looks at all pods, and releases the
// lock after each few.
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

// SetNodeStates replaces what is known of all nodes. A node that states lacks is NodeUnknown.
// Subscribers are notified of the owners and Services whose endpoints change.
//
// Until the first call every node counts as one that answers: an agent that starts while
// Kubernetes calls all nodes NotReady withdraws no endpoint.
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
	changed := map[string]bool{} // the nodes that are lost now, or not any more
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
			return // all of its endpoints have pods
		}
		for i := range rec.slice.Endpoints {
			if nodes[rec.slice.Endpoints[i].Node] {
				d.serviceChanged(Name{rec.slice.Namespace, rec.slice.Service})
				return
			}
		}
	})
}

// updateNodeNotReady updates the pods whose node Kubernetes calls NotReady, since such a node may
// answer now, or not any more.
func (d *Directory) updateNodeNotReady() {
	d.mu.RLock()
	uids := slices.Collect(maps.Keys(d.nodeNotReady))
	d.mu.RUnlock()
	for portion := range slices.Chunk(uids, 128) {
		d.mu.Lock()
		for _, uid := range portion {
			if p := d.nodeNotReady[uid]; p != nil {
				d.upsertPod(p)
			}
		}
		d.mu.Unlock()
	}
}

// applyReadiness returns the pod as the directory has it if Kubernetes does not call the pod ready,
// or did not until now. d.mu must be held. The pod is
//
//   - Serving and Unready if all its Services publish pods that are not ready;
//   - OnNotReadyNode if only its node is NotReady, and the node answers. If the pod is ready again
//     it stays so until its EndpointSlices say it, which takes a moment;
//   - else Absent.
func (d *Directory) applyReadiness(p *Pod) *Pod {
	endpoints := d.services.ofPod[p.UID]
	state, reason, unready := Serving, "", false
	switch old := d.pods[p.UID]; {
	case p.State == Serving && !p.Unready, p.State == OnNotReadyNode && !p.NodeNotReady: // it is Ready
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
