package fleet

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/nodestatus"
)

const (
	// askedFirst is how many agents are asked at the same time what one of them knows of all nodes. The pod of an agent
	// whose node has just died is Ready for 40 s more.
	askedFirst = 3
	// otherTimeout bounds the answers of the other agents.
	otherTimeout = 3 * time.Second
)

// nodes answers /nodes with all that one agent knows, and what other agents say differently. Of these only the nodes that
// do not answer are asked for, so that the answer does not grow with the square of the number of nodes. Agents on lost nodes
// are not waited for.
func (v *View) nodes(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	nodes, from, others, err := v.askFirst(ctx, all, path, query)
	if err != nil {
		return nil, err
	}
	others = slices.DeleteFunc(others, func(a Agent) bool {
		return slices.ContainsFunc(nodes, func(n nodestatus.Node) bool { return n.Name == a.Node && n.Agents == nodestatus.Lost })
	})
	said := map[string][]nodestatus.Node{}
	if len(others) > 0 {
		ctx, cancel := context.WithTimeout(ctx, otherTimeout)
		defer cancel()
		// An agent that does not answer was named by a warning. The others tell.
		_ = askEach(ctx, v, others, path, with(query, "answering", "false"), func(a Agent, silent []nodestatus.Node) { said[a.Node] = silent })
	}
	return json.Marshal(nodestatus.Merge(from.Node, nodes, said))
}

// askFirst returns the rows of the agent that answers first, and the other agents, without those that failed. It asks a few
// at the same time, and goes on if none of these answers.
func (v *View) askFirst(ctx context.Context, all []Agent, path string, query url.Values) (nodes []nodestatus.Node, from Agent, others []Agent, failed error) {
	type answer struct {
		from  Agent
		nodes []nodestatus.Node
		err   error
	}
	all = readyFirst(all)
	others = slices.Clone(all)
	for some := range slices.Chunk(all[:min(len(all), maxAttempts)], askedFirst) {
		answers := make(chan answer, len(some))
		asking, cancel := context.WithCancel(ctx)
		for _, a := range some {
			go func() {
				body, err := v.ask(asking, a, path, query)
				r := answer{from: a, err: err}
				if err == nil {
					if err := json.Unmarshal(body, &r.nodes); err != nil {
						r.err = errAnswer(err)
					}
				}
				answers <- r
			}()
		}
		for range some {
			r := <-answers
			others = slices.DeleteFunc(others, func(a Agent) bool { return a.Node == r.from.Node })
			if r.err == nil {
				cancel()
				return r.nodes, r.from, others, nil
			}
			v.warn(r.from, r.err)
			failed = cmp.Or(failed, fmt.Errorf("no agent answers; that of node %s: %w", r.from.Node, r.err))
		}
		cancel()
	}
	return nil, Agent{}, nil, failed
}
