//go:build integration

package differential_test

import (
	"context"
	"sync"
	"time"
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

// openPools connects the channels of the clients before a rollout. It returns nil if they need not settle after it.
func (p *player) openPools() (pools []pool) {
	if !p.isServed() || p.isWaitingForAgent() {
		return nil
	}
	clients := []*client{p.direct, p.proxied}
	if p.usesEgress {
		clients = append(clients, p.egress)
	}
	for _, first := range clients {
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
	stalls := make([]time.Duration, len(p.pools))
	var clients sync.WaitGroup
	for i, channels := range p.pools {
		clients.Go(func() { stalls[i] = p.measureStall(channels) })
	}
	clients.Wait()
	for i, channels := range p.pools[1:] {
		stalled := stalls[i+1]
		p.hadResets.Store(p.hadResets.Load() || stalled > 0)
		if stalled > stalls[0]+extraStall {
			p.journal.failf("after the rollout, the client of %s with a sidecar was stalled for %v, and the direct one for %v",
				channels[0].addresses, stalled, stalls[0])
		}
	}
	p.pools = nil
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
