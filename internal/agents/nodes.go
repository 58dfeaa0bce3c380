package agents

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

const (
	// racingAgents is the number of agents that are queried concurrently for the full list of nodes. The agent pod on
	// a node that has just failed remains Ready for 40 s.
	racingAgents = 3
	// otherTimeout bounds the requests to the other agents.
	otherTimeout = 3 * time.Second
)

// mergeNodes gets the full list from one agent. It queries the other agents only for unreachable nodes, so that the
// traffic does not grow quadratically, and it skips agents on such nodes.
func mergeNodes(ctx context.Context, r request, all []Agent) (any, error) {
	first, others, err := askFastest[[]adminapi.Raw[nodestatus.Node]](ctx, r, all)
	if err != nil {
		return nil, err
	}
	nodes := make([]nodestatus.Node, len(first.value))
	for i, row := range first.value {
		if nodes[i] = row.Value; row.Value.Agents == nodestatus.Lost {
			others = except(others, row.Value.Name)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.Timeout, otherTimeout))
	defer cancel()
	// One response is enough, and askAll warns of the agents that fail.
	replies, _ := askAll[[]nodestatus.Node](ctx, r.with("answering", "false"), others)
	unreachable := map[string][]nodestatus.Node{}
	for _, reply := range replies {
		unreachable[reply.from.Node] = reply.value
	}
	rows := make([]json.RawMessage, len(nodes))
	for i, node := range nodestatus.Merge(first.from.Node, nodes, unreachable) {
		if rows[i], err = adminapi.Override(first.value[i].JSON, node); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// askFastest queries a few agents at a time until one responds. It also returns the other agents that have not failed.
func askFastest[T any](ctx context.Context, r request, all []Agent) (_ reply[T], others []Agent, failed error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all = readyFirst(all)
	others = all
	for racing := range slices.Chunk(all[:min(len(all), maxAttempts)], racingAgents) {
		outcomes := make(chan outcome[T], len(racing))
		for _, a := range racing {
			go func() {
				result, err := askOne[T](ctx, r, a)
				outcomes <- outcome[T]{result, err}
			}()
		}
		for range racing {
			o := <-outcomes
			others = except(others, o.from.Node)
			if o.err == nil {
				return o.reply, others, nil
			}
			failed = cmp.Or(failed, r.warn(ctx, o.from, o.err))
		}
	}
	return reply[T]{}, nil, failed
}
