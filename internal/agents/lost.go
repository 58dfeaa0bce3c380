package agents

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/nodestatus"
)

// patience is how long all agents are waited for. Then those on lost nodes are given up: their pods are Ready until
// Kubernetes finds the nodes NotReady.
const patience = time.Second

var errLostNode = errors.New("its node is lost, as other agents say; see fingerpost nodes")

// lostNodes ends requests to agents on lost nodes. The first agent that answers tells which these are.
type lostNodes struct {
	client Client
	ctx    context.Context // ends with stop
	cancel context.CancelFunc
	once   sync.Once
	asking sync.WaitGroup

	// mu guards what follows.
	mu    sync.Mutex
	lost  map[string]bool
	waits map[string]context.CancelCauseFunc // by the node of an agent that has not answered
}

func newLostNodes(ctx context.Context, client Client) *lostNodes {
	l := &lostNodes{client: client, lost: map[string]bool{}, waits: map[string]context.CancelCauseFunc{}}
	l.ctx, l.cancel = context.WithCancel(ctx)
	return l
}

// stop ends what learnFrom has begun, after the last request.
func (l *lostNodes) stop() {
	l.cancel()
	l.asking.Wait()
}

// giveUp returns a context for a request to the agent of a node. It ends with errLostNode if the node is lost.
func (l *lostNodes) giveUp(ctx context.Context, node string) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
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

// learnFrom asks an agent that has answered which nodes are lost, unless all agents answer soon.
func (l *lostNodes) learnFrom(a Agent) {
	l.once.Do(func() {
		l.asking.Go(func() {
			select {
			case <-time.After(patience):
			case <-l.ctx.Done():
				return
			}
			r := request{View: &View{Client: l.client}, endpoint: adminapi.Nodes}
			silent, err := askOne[[]nodestatus.Node](l.ctx, r.with("answering", "false"), a)
			if err != nil {
				return // an earlier release does not know it
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, n := range silent.value {
				if n.Agents != nodestatus.Lost {
					continue
				}
				if l.lost[n.Name] = true; l.waits[n.Name] != nil {
					l.waits[n.Name](errLostNode)
				}
			}
		})
	})
}
