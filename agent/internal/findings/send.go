package findings

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// delivery is the result of a request.
type delivery struct {
	node string
	err  error
}

// forward queues a finding for the targets that lack it.
func (g *Gossip) forward(f *finding, now time.Time) {
	isSkipped := func(node string) bool { return now.Before(g.backoff[node]) }
	for _, node := range targets(g.namespace(f.pool.Namespace, now).nodes, g.o.Node, isSkipped) {
		if slices.Contains(f.informed, node) {
			continue
		}
		f.informed = append(f.informed, node)
		if g.outboxes[node] == nil {
			g.outboxes[node] = &outbox{queued: map[string]map[key]bool{}}
		}
		g.outboxes[node].add(f.key)
	}
}

// flush starts a request to each idle peer that has queued findings.
func (g *Gossip) flush(ctx context.Context) {
	for node, box := range g.outboxes {
		if box.inFlight != nil {
			continue
		}
		request := &findingsv1.ShareRequest{Findings: box.take(g.table)}
		if box.inFlight == nil {
			delete(g.outboxes, node)
			continue
		}
		g.sending.Go(func() { g.send(ctx, node, request) })
	}
}

// send makes a request, and passes the result to Run.
func (g *Gossip) send(ctx context.Context, node string, request *findingsv1.ShareRequest) {
	limited, cancel := context.WithTimeout(ctx, sendTimeout)
	err := g.o.Send(limited, node, request)
	cancel()
	g.requests.WithLabelValues(status.Code(err).String()).Inc()
	if err == nil {
		notify.Sleep(ctx, sendInterval)
	}
	select {
	case g.deliveries <- delivery{node, err}:
	case <-ctx.Done():
	}
}

// finish handles the result of a request. After a failure, the peer's findings go to the node that replaces it.
func (g *Gossip) finish(d delivery, now time.Time) {
	box := g.outboxes[d.node]
	switch status.Code(d.err) {
	case codes.OK:
		box.inFlight = nil
		return
	case codes.Unimplemented:
		g.backoff[d.node] = now.Add(unimplementedBackoff)
	default:
		g.backoff[d.node] = now.Add(failedBackoff)
	}
	delete(g.outboxes, d.node)
	unsent := box.inFlight
	for _, keys := range box.queued {
		unsent = slices.AppendSeq(unsent, maps.Keys(keys))
	}
	for _, k := range unsent {
		if f := g.table.get(k); f != nil {
			g.forward(f, now)
		}
	}
}

// outbox holds the findings for one peer, which gets one request at a time.
type outbox struct {
	queued   map[string]map[key]bool // by namespace
	inFlight []key
}

func (b *outbox) add(k key) {
	if b.queued[k.pool.Namespace] == nil {
		b.queued[k.pool.Namespace] = map[key]bool{}
	}
	b.queued[k.pool.Namespace][k] = true
}

// take marks the next batch as in flight, and returns the current versions of its findings. Namespaces take turns, so
// that none delays the others.
func (b *outbox) take(t *table) (batch []*findingsv1.SignedFinding) {
	for len(b.queued) > 0 {
		for namespace, keys := range b.queued {
			if len(batch) == maxBatch {
				return batch
			}
			var k key
			for k = range keys {
				break
			}
			delete(keys, k)
			if len(keys) == 0 {
				delete(b.queued, namespace)
			}
			if f := t.get(k); f != nil {
				b.inFlight, batch = append(b.inFlight, k), append(batch, f.signed)
			}
		}
	}
	return batch
}
