package podrelay

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// agentsPerRelay is the mean number of agents for each relay. A relay serves three times as many.
	agentsPerRelay = 32
	// minRelays leaves three relays when one has failed.
	minRelays = voterCount + 1
	// maxTried limits the relays that one agent tries, and so the connections of a relay.
	maxTried = 8
)

// election is the result for one agent.
type election struct {
	agents  int // of all revisions
	isRelay bool
	relays  []string // the nodes that the agent tries, the preferred one first
}

// elect elects relays among the pods of the agent's own revision. Pods count before they run:
// otherwise each agent of a cluster that starts would elect itself. An agent without a pod, where
// self is nil, watches all pods.
func elect(self *podrecord.Pod, pods iter.Seq[*podrecord.Pod]) election {
	if self == nil {
		return election{isRelay: true}
	}
	notReady, eligible := map[string]bool{}, []string{} // notReady has each node with an agent
	for p := range pods {
		if p.Workload != self.Workload || p.Node == "" {
			continue
		}
		notReady[p.Node] = notReady[p.Node] || p.NodeNotReady
		if p.Owner == self.Owner && isEligible(p) {
			eligible = append(eligible, p.Node)
		}
	}
	relays := electRelays(eligible)
	e := election{agents: len(notReady), isRelay: slices.Contains(relays, self.Node)}
	var last []string
	for _, n := range sortByHash(self.Node, relays) {
		switch {
		case n.name == self.Node:
		case notReady[n.name]:
			last = append(last, n.name)
		default:
			e.relays = append(e.relays, n.name)
		}
	}
	e.relays = append(e.relays, last...)
	e.relays = e.relays[:min(len(e.relays), maxTried)]
	return e
}

// electRelays goes by the hash of each node's name. So a node that comes or goes changes no other
// relay, unless there are minRelays.
func electRelays(eligible []string) (relays []string) {
	for i, n := range sortByHash("", eligible) {
		if i < minRelays || n.hash < math.MaxUint64/agentsPerRelay {
			relays = append(relays, n.name)
		}
	}
	return relays
}

// isEligible reports whether the pod runs or is going to. That Kubernetes calls a node NotReady says
// little: it can call all nodes so.
func isEligible(p *podrecord.Pod) bool {
	return p.State == nodecache.Serving || p.Reason == podrecord.ReasonNoAddress || p.Reason == podrecord.ReasonNotReady
}

type hashedNode struct {
	name string
	hash uint64
}

// sortByHash returns each node once. Each seed gives another order.
func sortByHash(seed string, names []string) []hashedNode {
	nodes := make([]hashedNode, len(names))
	for i, name := range names {
		sum := sha256.Sum256([]byte(seed + "/" + name))
		nodes[i] = hashedNode{name, binary.BigEndian.Uint64(sum[:])}
	}
	slices.SortFunc(nodes, func(a, b hashedNode) int { return cmp.Compare(a.hash, b.hash) })
	return slices.Compact(nodes)
}
