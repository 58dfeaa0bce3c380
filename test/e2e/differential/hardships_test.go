//go:build integration

package differential_test

import (
	"context"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// A call stalls its client if it fails, or takes as long as a connection attempt to a silent address.
	stallFrom = time.Second
	// A client has settled after settledCalls in a row without a stall. By then the one with a sidecar may have been
	// stalled for extraStall longer than its control, which is two attempts to connect and their last call.
	settledCalls, extraStall = 12, 3 * time.Second
)

// pool is the channels of a sequential client.
type pool []*client

// openPools connects the channels of both clients before a rollout. It returns nil if they need not settle after it.
func (p *player) openPools() (pools []pool) {
	if !p.isServed() || p.isWaitingForAgent() || p.event.agentIsDown() && !p.survivesSilentPods() {
		return nil
	}
	for _, first := range []*client{p.direct, p.proxied} {
		channels := pool{first}
		for range p.channels - 1 {
			channels = append(channels, first.fresh())
			channels[len(channels)-1].do(p.ctx, call{Kind: unary})
		}
		pools = append(pools, channels)
	}
	return pools
}

// compareStalls compares how long the clients are stalled after a rollout.
func (p *player) compareStalls() {
	if p.pools == nil {
		return
	}
	var stalls [2]time.Duration
	var clients sync.WaitGroup
	for i, channels := range p.pools {
		clients.Go(func() { stalls[i] = p.measureStall(channels) })
	}
	clients.Wait()
	p.pools = nil
	p.hadResets.Store(p.hadResets.Load() || stalls[1] > 0)
	if stalls[1] > stalls[0]+extraStall {
		p.journal.failf("after the rollout, the client with a sidecar was stalled for %v, and the direct one for %v", stalls[1], stalls[0])
	}
}

// measureStall makes sequential calls until the client has settled, and closes its additional channels.
func (p *player) measureStall(channels pool) (stalled time.Duration) {
	for i, good := 0, 0; good < settledCalls && stalled < 4*extraStall; i++ {
		ctx, cancel := context.WithTimeout(p.ctx, p.deadline)
		o := channels[i%len(channels)].do(ctx, call{Kind: unary})
		cancel()
		good++
		if o.status != succeeded || o.took >= stallFrom {
			const pause = 50 * time.Millisecond
			time.Sleep(pause)
			good, stalled = 0, stalled+o.took+pause
		}
	}
	for _, cl := range channels[1:] {
		cl.close()
	}
	return stalled
}

// playReadinessFailures makes the pods of some Services unready for longer than a sidecar's retries could hide. The clients
// keep calling on their open connections.
func (w *world) playReadinessFailures(i int, e event) {
	var affected []*player
	for _, p := range w.players {
		if p.rounds[i].failsReadiness && p.keepsUnreadyPods() && !p.journal.hasFailed() {
			p.journal.logf("  all pods fail their readiness probe")
			p.compare(p.ctx, p.situation, call{Kind: unary}) // both are connected
			p.primary.failsReadiness, affected = true, append(affected, p)
		}
	}
	if len(affected) == 0 {
		return
	}
	w.publish(e)
	var clients sync.WaitGroup
	for _, p := range affected {
		clients.Go(func() {
			const pause = 250 * time.Millisecond
			for range 2 * resources.UnreadyGrace / pause {
				p.compare(p.ctx, p.situation, call{Kind: unary})
				time.Sleep(pause)
			}
			p.primary.failsReadiness = false
		})
	}
	clients.Wait()
	w.publish(e)
	for _, p := range affected {
		clients.Go(func() {
			p.await("new connections to be accepted", func() error {
				cl := p.proxied.fresh()
				defer cl.close()
				return p.follows(cl, true)
			})
			p.settle()
		})
	}
	clients.Wait()
}
