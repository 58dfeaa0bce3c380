package podrelay

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/fingerpost/fingerpost/internal/record"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// agentsPerRelay is the mean number of agents for each relay. A relay serves three times as many.
	agentsPerRelay = 32
	// minRelays leaves three relays when one has failed.
	minRelays = voterCount + 1
	// maxCandidates limits the relays that one agent tries, and so the connections of a relay.
	maxCandidates = 8
)

// election is the result for one agent.
type election struct {
	agents     int // of all revisions
	isRelay    bool
	candidates []string // nodes of relays, the preferred one first
}

// elect elects relays among the pods of the agent's own revision. Pods count before they run:
// otherwise each agent of a cluster that starts would elect itself. An agent without a pod, where
// self is nil, is a relay.
func elect(self *record.Pod, pods iter.Seq[*record.Pod]) election {
	if self == nil {
		return election{isRelay: true}
	}
	nodes, eligible := map[string]bool{}, []string{}
	for p := range pods {
		if p.Workload != self.Workload || p.Node == "" {
			continue
		}
		nodes[p.Node] = true
		if p.Owner == self.Owner && canRelay(p) {
			eligible = append(eligible, p.Node)
		}
	}
	relays := electRelays(eligible)
	e := election{agents: len(nodes), isRelay: slices.Contains(relays, self.Node)}
	for _, n := range sortByHash(self.Node, relays) {
		if n.name != self.Node && len(e.candidates) < maxCandidates {
			e.candidates = append(e.candidates, n.name)
		}
	}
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

// canRelay reports whether the pod runs or is going to. That Kubernetes calls a node NotReady says
// little: it can call all nodes so.
func canRelay(p *record.Pod) bool {
	return p.State == nodecache.Serving || p.Reason == record.ReasonNoAddress || p.Reason == record.ReasonNotReady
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
