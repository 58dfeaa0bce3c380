//go:build integration

package differential_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// player plays one history with two clients.
type player struct {
	situation
	world            *world
	ctx              context.Context
	primary, standby *service // standby may be nil
	direct, proxied  *client
	egress           *client // calls port 15001, beside the proxied client
	journal          journal

	// These describe the current pods in the current sidecar.
	hadResets atomic.Bool // a call may have been reset or hedged, which Envoy counts as a connection failure
	ejected   atomic.Bool // a pod was ejected for that reason

	pools      []pool         // of the direct client and then the others, during a rollout
	traffic    []func()       // each ends calls that are in flight, and checks them
	waiting    chan struct{}  // closed when the calls that may wait for the agent have ended; nil without such calls
	waitingTCP sync.WaitGroup // connections that wait for the agent, although the other calls do not
}

func newPlayer(w *world, h history) *player {
	p := &player{
		situation: situation{history: h, empty: h.startsEmpty},
		world:     w,
		ctx:       w.t.Context(),
		journal:   journal{excused: map[string]int{}},
	}
	s := service{
		name:       fmt.Sprint("s", h.seed),
		grpcName:   fmt.Sprintf("s%d.Echo", h.seed),
		family:     h.family,
		route:      h.route,
		options:    h.options,
		maxStreams: h.maxStreams,
		attempts:   &attemptLog{},
	}
	if p.primary = w.addService(s); !h.startsEmpty {
		w.startRevision(p.primary)
	}
	if h.hasStandby {
		s.name, s.route = s.name+"-standby", ""
		p.standby = w.addService(s)
		w.startRevision(p.standby)
	}
	p.direct = newClient(w.plain.Network, p.primary, p.addresses())
	p.proxied = newClient(w.injected.Network, p.primary, p.addresses())
	p.egress = newClient(w.injected.Network, p.primary, []string{fmt.Sprint("127.0.0.1:", w.node.EgressPort)})
	w.t.Cleanup(func() {
		p.direct.close()
		p.proxied.close()
		p.egress.close()
	})
	return p
}

// addresses returns what the clients dial, in order.
func (p *player) addresses() []string {
	if p.hasStandby {
		return append(p.primary.dialAddresses(), p.standby.dialAddresses()...)
	}
	return p.primary.dialAddresses()
}

// compare makes a call with both clients, and passes the outcomes to the oracle. A connection that must wait for the agent
// continues in the background.
func (p *player) compare(ctx context.Context, s situation, c call) {
	if s.mustWait(c) && !s.needsAgent() {
		direct, proxied := p.direct, p.proxied
		p.waitingTCP.Go(func() { p.compareClients(p.ctx, s, c, direct, proxied) })
		return
	}
	p.compareClients(ctx, s, c, p.direct, p.proxied)
}

// compareEgress compares a call to port 15001, if the sidecar can serve it. That port has no other address to try, and no
// fallback for a first call.
func (p *player) compareEgress(s situation) {
	p.usesEgress = !s.empty && (s.event.isHealthy() || p.usesEgress)
	if p.usesEgress {
		s.balanced = false
		p.compareClients(p.ctx, s, call{Kind: unary}, p.direct, p.egress)
	}
}

func (p *player) compareClients(ctx context.Context, s situation, c call, directClient, proxiedClient *client) {
	if p.journal.hasFailed() {
		return
	}
	p.noteResets(c)
	c.Expires = c.Expires && s.isServed() // a short deadline would race with the failure
	if s.waitsForPod() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortDeadline)
		defer cancel()
	}
	var direct []outcome
	var other sync.WaitGroup
	other.Go(func() { direct = directClient.doAll(p.ctx, c) })
	proxied := proxiedClient.doAll(ctx, c)
	other.Wait()
	for i := range direct {
		if !p.judge(comparison{s, c, direct[i], proxied[i]}) {
			return
		}
	}
}

// judge records the oracle's verdict, and reports whether the comparison passed.
func (p *player) judge(c comparison) bool {
	c.mayEject, c.wasSilent = p.world.mayEject.Load(), p.proxied.wasSilent.Load()
	excuse, err := c.verdict()
	if err != nil && p.wasEjected() {
		c.hasEjected = true
		excuse, err = c.verdict()
	}
	if p.journal.count(excuse); err != nil {
		p.journal.failf("%v\n      call:    %v\n      direct:  %v\n      sidecar: %v", err, c.call, c.direct, c.proxied)
	}
	return err == nil
}

// playFirstCalls makes the first call of each protocol.
func (p *player) playFirstCalls(ctx context.Context) {
	p.journal.logf("  first calls")
	var calls sync.WaitGroup
	for _, k := range []kind{unary, http1, rawTCP} {
		s := p.situation
		s.balanced = k == unary && p.options.has(upstreams) && !p.empty
		calls.Go(func() { p.compare(ctx, s, call{Kind: k}) })
	}
	calls.Wait()
	if p.event.isHealthy() {
		p.settle()
	}
}

// playCalls makes the calls of a round, next to a stream that none of them may disturb.
func (p *player) playCalls(r round) {
	if !p.isServed() {
		var calls sync.WaitGroup // each may be retried for a second
		for _, c := range r.calls {
			p.journal.logf("  %v", c)
			c.Parallel = min(c.Parallel, 2) // all histories share the pod's quota of waiting calls
			calls.Go(func() { p.compare(p.ctx, p.situation, c) })
		}
		calls.Wait()
		return
	}
	finish := p.hold(p.situation, bidiStream)
	for _, c := range r.calls {
		p.journal.logf("  %v", c)
		if c.ClosesIdle {
			for range 3 { // leave idle connections
				p.compare(p.ctx, p.situation, call{Kind: http1, Idempotent: true})
			}
		}
		p.compare(p.ctx, p.situation, c)
	}
	p.journal.logf("  finish a stream that was open during these calls, and make another call")
	finish()
	p.compare(p.ctx, p.situation, call{Kind: unary})
	p.compareEgress(p.situation)
	if r.probes && p.balanced && !p.journal.hasFailed() {
		p.probePromises()
	}
}

// hold opens a conversation with both clients. finish completes it, and compares the outcomes.
func (p *player) hold(s situation, k kind) (finish func()) {
	c := call{Kind: k, RequestSize: 10}
	p.noteResets(c)
	direct, proxied := p.direct.hold(p.ctx, c), p.proxied.hold(p.ctx, c)
	return func() { p.judge(comparison{s, c, direct(), proxied()}) }
}

// startTraffic opens conversations, and makes calls until stopTraffic. e is the event that they will meet, or "" for a
// rollout.
func (p *player) startTraffic(e event) {
	s, after := p.situation, p.situation
	if s.during = e; e == "" {
		s.apply(rollout)
		s.isRollingOut = true
	}
	if after.enter(e); !s.isServed() || e == sidecarRestarts && !after.isServed() {
		return
	}
	s.balanced = s.balanced && !e.sidecarIsDown()
	for _, k := range []kind{bidiStream, webSocket, rawTCP} {
		if !s.mustWait(call{Kind: k}) {
			p.traffic = append(p.traffic, p.hold(s, k))
		}
	}
	ctx, cancel := context.WithCancel(p.ctx)
	var loop sync.WaitGroup
	loop.Go(func() {
		for c := (call{Kind: unary}); ctx.Err() == nil; {
			pair := comparison{s, c, p.direct.do(p.ctx, c), p.proxied.do(p.ctx, c)}
			if !p.judge(pair) {
				return
			}
			if pair.proxied.status != succeeded {
				s.lostCalls++
			}
			select {
			case <-ctx.Done():
			case <-time.After(200*time.Millisecond + time.Duration(p.seed%historiesPerNode)*5*time.Millisecond):
			}
		}
	})
	p.traffic = append(p.traffic, cancel, loop.Wait)
}

func (p *player) stopTraffic() {
	for _, stop := range p.traffic {
		stop()
	}
	p.traffic = nil
}

func (p *player) beforeChange(c change) {
	if c != "" {
		p.journal.logf("  %s", c)
	}
	switch {
	case c == rollout:
		p.startTraffic("")
		p.pools = p.openPools()
	case c == scaleUp && p.waitsForPod() && p.route == "" && p.event.isHealthy() && !p.hasStandby:
		p.startWaitingCall()
	}
}

func (p *player) afterChange(c change) {
	if c == "" {
		return
	}
	p.apply(c)
	p.forgetEjections()
	if c == rollout && p.event.isHealthy() {
		p.settle() // as during a preStop delay
	}
	p.primary.stopTerminatingPods()
	p.stopTraffic()
	p.compareStalls()
	p.mayWaitForAgent(func() {
		if c == scaleUp && p.hasStandby {
			p.leaveStandby()
		}
		p.settle()
	})
}

// mayWaitForAgent runs f. If its calls may wait for the agent, f continues in the background, and they must succeed
// once the agent is back.
func (p *player) mayWaitForAgent(f func()) {
	if !p.needsAgent() {
		f()
		return
	}
	previous, done := p.waiting, make(chan struct{})
	p.waiting = done
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		f()
	}()
}

func (p *player) isWaitingForAgent() bool { return p.waiting != nil }

func (p *player) finishWaitingCalls() {
	p.waitingTCP.Wait()
	if p.isWaitingForAgent() {
		<-p.waiting
		p.waiting = nil
	}
}
