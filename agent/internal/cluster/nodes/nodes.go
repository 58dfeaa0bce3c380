// Package nodes combines node reachability, as observed by agents, with node readiness in Kubernetes. The result feeds
// the nodes and status commands, metrics and node Events. The package also passes reachability on to the directory.
//
//	liveness.Monitor ─────reachability─────▶ Nodes ◀──endpoints, NotReady── nodecache.Directory
//	                                         │   └─────reachability───────▶ (Follow)
//	                    /nodes, /status, metrics and Events
package nodes

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/liveness"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Nodes provides the status of all nodes. Its fields are read-only. It is safe for concurrent use.
type Nodes struct {
	Directory *nodecache.Directory
	Monitor   *liveness.Monitor // nil if peering is disabled
	Local     string            // the name of this node
	// AgentCoverage returns the sorted nodes that have a Ready agent, and those that need one and have none.
	AgentCoverage func() (covered, uncovered []string)
}

// All returns a row for each node that has an agent, an endpoint or a pod, sorted by name.
func (n *Nodes) All() []nodestatus.Node {
	_, uncovered := n.AgentCoverage()
	return n.rows(n.Directory.Nodes(), uncovered)
}

// rows implements All. Callers that ignore [nodestatus.Node.LacksAgent] pass nil, which saves a scan of all pods.
func (n *Nodes) rows(views []nodecache.NodeView, lackAgent []string) []nodestatus.Node {
	rows := map[string]*nodestatus.Node{}
	at := func(name string) *nodestatus.Node {
		if rows[name] == nil {
			row := nodestatus.New(name)
			rows[name] = &row
		}
		return rows[name]
	}
	for _, v := range views {
		row := at(v.Name)
		row.Zone, row.Kubernetes, row.Endpoints = v.Zone, describeReadiness(&v), v.Endpoints
	}
	for _, name := range lackAgent {
		at(name).LacksAgent = true
	}
	var status liveness.Status
	if n.Monitor != nil {
		status = n.Monitor.Status()
	}
	for _, s := range status.Nodes {
		row := at(s.Node)
		row.Agents, row.Distrusts = string(s.State), status.Isolated
		row.Observers, row.SilentTo = append(row.Observers, s.Observers...), append(row.SilentTo, s.Silent...)
		if !s.Since.IsZero() {
			since := s.Since.UTC().Truncate(time.Millisecond)
			row.AgentsSince = &since
		}
	}
	all := make([]nodestatus.Node, 0, len(rows))
	for _, row := range rows {
		row.Conclude()
		all = append(all, *row)
	}
	slices.SortFunc(all, func(a, b nodestatus.Node) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

func describeReadiness(v *nodecache.NodeView) string {
	switch {
	case v.NotReady:
		return nodestatus.NotReady
	case v.Ready:
		return nodestatus.Ready
	}
	return nodestatus.Unknown
}

// Remarkable returns the nodes that lack an agent or are not known to be reachable. Only these rows are requested from
// other agents.
func (n *Nodes) Remarkable() []nodestatus.Node {
	return slices.DeleteFunc(n.All(), func(row nodestatus.Node) bool {
		return row.Agents == nodestatus.Answers && !row.LacksAgent
	})
}

// Summary lists the nodes that appear in status, metrics and Events. The lists are sorted.
type Summary struct {
	Lost []string // unreachable according to the agents
	Held []string // NotReady in Kubernetes, but reachable
	// ByState counts the nodes by heartbeat state.
	ByState map[string]int
}

// Summary returns the nodes that are unreachable, and the nodes that are reachable but NotReady.
func (n *Nodes) Summary() Summary {
	s := Summary{ByState: map[string]int{nodestatus.Answers: 0, nodestatus.Silent: 0, nodestatus.Lost: 0, nodestatus.Unknown: 0}}
	for _, row := range n.rows(n.Directory.Nodes(), nil) {
		s.ByState[row.Agents]++
		if row.Agents == nodestatus.Lost {
			s.Lost = append(s.Lost, row.Name)
		}
		if row.IsHeld() {
			s.Held = append(s.Held, row.Name)
		}
	}
	return s
}
