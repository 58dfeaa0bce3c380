package podrelay

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// agentsPerRelay is the mean number of agents per relay. Each agent uses three relays, so a relay serves three
	// times as many.
	agentsPerRelay = 32
	// minRelays leaves three relays when one has failed.
	minRelays = voterCount + 1
	// maxTried limits the relays that one agent tries, which also bounds each relay's connections.
	maxTried = 8
)

// election is the outcome of the relay election for one agent.
type election struct {
	agents  int // number of agents across all revisions
	isRelay bool
	relays  []string // nodes to try, in order of preference
}

// elect elects relays among the pods of the agent's own revision. Pods that are not running yet are included; otherwise
// every agent in a starting cluster would elect itself. If self is nil, the agent has no pod and watches all pods.
func elect(self *podrecord.Pod, pods iter.Seq[*podrecord.Pod]) election {
	if self == nil {
		return election{isRelay: true}
	}
	notReady, eligible := map[string]bool{}, []string{} // notReady has an entry for each node with an agent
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

// electRelays selects relays by the hash of the node name. Adding or removing a node therefore does not affect other
// relays, unless only minRelays are elected.
func electRelays(eligible []string) (relays []string) {
	for i, n := range sortByHash("", eligible) {
		if i < minRelays || n.hash < math.MaxUint64/agentsPerRelay {
			relays = append(relays, n.name)
		}
	}
	return relays
}

// isEligible reports whether the pod is running or about to run. It ignores node readiness, because Kubernetes can mark
// all nodes NotReady.
func isEligible(p *podrecord.Pod) bool {
	return p.State == nodecache.Serving || p.Reason == podrecord.ReasonNoAddress || p.Reason == podrecord.ReasonNotReady
}

type hashedNode struct {
	name string
	hash uint64
}

// sortByHash returns the distinct nodes in an order determined by seed.
func sortByHash(seed string, names []string) []hashedNode {
	nodes := make([]hashedNode, len(names))
	for i, name := range names {
		sum := sha256.Sum256([]byte(seed + "/" + name))
		nodes[i] = hashedNode{name, binary.BigEndian.Uint64(sum[:])}
	}
	slices.SortFunc(nodes, func(a, b hashedNode) int { return cmp.Compare(a.hash, b.hash) })
	return slices.Compact(nodes)
}
