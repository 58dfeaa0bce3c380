package nodes

import (
	"context"
	"log/slog"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/liveness"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Follow passes changes in node reachability to the directory and to apply, until ctx is done. apply must not block.
func (n *Nodes) Follow(ctx context.Context, log *slog.Logger, apply func(map[string]nodecache.NodeState)) {
	if n.Monitor == nil {
		n.Directory.SetNodeStates(nil) // rely only on Kubernetes
		return
	}
	before := map[string]nodecache.NodeState{}
	for {
		select {
		case <-n.Monitor.Changed():
			status := n.Monitor.Status()
			states := statesOf(status)
			n.Directory.SetNodeStates(states)
			apply(states)
			logLost(log, status.Nodes, states, before)
			before = states
		case <-ctx.Done():
			return
		}
	}
}

func statesOf(s liveness.Status) map[string]nodecache.NodeState {
	states := make(map[string]nodecache.NodeState, len(s.Nodes))
	for _, n := range s.Nodes {
		states[n.Node] = stateOf(n, s.Isolated)
	}
	return states
}

// stateOf returns the state of a node for the directory. If most observers report the node as silent but it is not yet
// lost, its Kubernetes status decides. An agent that suspects it is partitioned ignores such reports.
func stateOf(n liveness.NodeStatus, isolated bool) nodecache.NodeState {
	switch {
	case n.State == liveness.Lost:
		return nodecache.NodeLost
	case 2*len(n.Silent) > len(n.Observers) && !isolated:
		return nodecache.NodeUnknown
	}
	return nodecache.NodeAnswers
}

// logLost logs the nodes that have become unreachable or have recovered.
func logLost(log *slog.Logger, nodes []liveness.NodeStatus, states, before map[string]nodecache.NodeState) {
	for _, n := range nodes {
		switch isLost, wasLost := states[n.Node] == nodecache.NodeLost, before[n.Node] == nodecache.NodeLost; {
		case isLost && !wasLost:
			log.Warn("node is unreachable; its endpoints are used only if no others are available",
				"node", n.Node, "silent to", n.Silent)
		case wasLost && !isLost:
			log.Info("node is reachable again", "node", n.Node)
		}
	}
}
