package agents

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// nodeCheckDelay is how long to wait for all agents before requests to unreachable nodes are canceled. Agent pods on
// such nodes stay Ready until Kubernetes marks the nodes NotReady. The check repeats at this interval, because agents
// need up to two seconds to detect a dead node.
const nodeCheckDelay = time.Second

// stragglerTimeout bounds a request from when another agent has responded.
const stragglerTimeout = 5 * time.Second

var (
	errLostNode = errors.New("other agents report the node as unreachable; run fingerpost nodes")
	errTimeout  = errors.New("timed out; set a longer --request-timeout, or run fingerpost nodes")
)

// lostNodes cancels requests to agents on unreachable nodes, which it gets from the first agent that responds. It also
// limits the wait for the other agents.
type lostNodes struct {
	client    Client
	ctx       context.Context // canceled by stop
	cancel    context.CancelFunc
	once      sync.Once
	responded chan struct{} // closed by learnFrom
	asking    sync.WaitGroup

	// mu guards what follows.
	mu    sync.Mutex
	lost  map[string]bool
	waits map[string]context.CancelCauseFunc // pending requests, by node
}

func newLostNodes(ctx context.Context, client Client) *lostNodes {
	l := &lostNodes{client: client, lost: map[string]bool{}, waits: map[string]context.CancelCauseFunc{}}
	l.responded = make(chan struct{})
	l.ctx, l.cancel = context.WithCancel(ctx)
	return l
}

// stop cancels the query that learnFrom started. Call it after the last request.
func (l *lostNodes) stop() {
	l.cancel()
	l.asking.Wait()
}

// giveUp returns a context for a request to a node's agent. It is canceled with errLostNode, or with errTimeout if
// the request outlasts another agent's response by patience.
func (l *lostNodes) giveUp(ctx context.Context, node string, patience time.Duration) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-l.responded:
			if notify.Sleep(ctx, patience) {
				cancel(errTimeout)
			}
		case <-ctx.Done():
		}
	}()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waits[node] = cancel; l.lost[node] {
		cancel(errLostNode)
	}
	return ctx, func() {
		l.mu.Lock()
		delete(l.waits, node)
		l.mu.Unlock()
		cancel(nil)
	}
}

// learnFrom queries a responsive agent for unreachable nodes, unless all agents respond within nodeCheckDelay.
func (l *lostNodes) learnFrom(a Agent) {
	l.once.Do(func() {
		close(l.responded)
		l.asking.Go(func() {
			for notify.Sleep(l.ctx, nodeCheckDelay) {
				l.cancelLost(remarkableNodes(l.ctx, l.client, a))
			}
		})
	})
}

func (l *lostNodes) cancelLost(nodes []nodestatus.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range nodes {
		if n.Agents != nodestatus.Lost {
			continue
		}
		if l.lost[n.Name] = true; l.waits[n.Name] != nil {
			l.waits[n.Name](errLostNode)
		}
	}
}

// remarkableNodes queries an agent for the nodes that are unreachable or lack an agent. It returns nil on failure,
// because the nodes only add detail to another answer.
func remarkableNodes(ctx context.Context, client Client, a Agent) []nodestatus.Node {
	r := (&View{Client: client}).newRequest(adminapi.Nodes, nil)
	result, _ := askOne[[]nodestatus.Node](ctx, r.with("answering", "false"), a)
	return result.value
}
