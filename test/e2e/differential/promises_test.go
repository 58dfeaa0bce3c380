//go:build integration

package differential_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/grpc/codes"
)

// The promises of the options, and which option overrides which, are those of docs/guides.

func (o options) hedges() bool { return o.has(hedging) && !o.has(waitForReady, hashing, affinity) }

func (o options) staysNear() bool { return o.has(locality) && (o.has(affinity) || !o.has(hashing)) }

// attemptLimit returns how many attempts retry-on and hedging make.
func (o options) attemptLimit() int {
	if n, err := strconv.Atoi(o[numRetries]); err == nil {
		return 1 + n
	}
	return 3
}

func (c comparison) isHedged() bool {
	return c.options.hedges() && c.call.Idempotent && c.call.Kind == unary
}

// checkAttempts checks how often a call was delivered.
func (c comparison) checkAttempts() error {
	attempts, limit := c.proxied.attempts, 1
	isHedgedFallback := c.isHedged() && (c.mayUseClusterIP() || c.event.agentIsDown() && !c.balanced)
	switch {
	case c.call.ClosesIdle:
		limit = 2
	case isHedgedFallback:
		limit = max(3, c.options.attemptLimit())
	case c.isHedged(), c.options.has(retryOn):
		limit = c.options.attemptLimit()
	}
	if len(attempts) > limit {
		return fmt.Errorf("the call was delivered %d times, want at most %d", len(attempts), limit)
	}
	return nil
}

// checkPlacement checks where a call was delivered.
func (c comparison) checkPlacement() error {
	attempts := c.proxied.attempts
	// The sidecar may load other protocols separately, so they can be first calls.
	if !c.balanced || !c.call.Kind.isGRPC() {
		return nil
	}
	for _, a := range attempts {
		if a.viaKubeProxy {
			return errors.New("the call went to the ClusterIP, although the pods are reachable")
		}
		if a.pod.isFar && c.options.staysNear() {
			return errors.New("the call left the zone, although its pods are reachable")
		}
	}
	if c.options.has(hashing, affinity) && c.home != nil && len(attempts) > 0 && attempts[0].pod != c.home {
		return fmt.Errorf("the call moved away from %s", c.home.name)
	}
	return nil
}

// probePromises makes the calls that show whether each option works, and that it is off otherwise.
func (p *player) probePromises() {
	p.journal.logf("  probe the options")
	limit := p.options.attemptLimit()
	if p.options.has(retryOn) {
		p.probe(call{Kind: unary, FailFirst: limit - 1}, succeeded, limit)
		p.probe(call{Kind: unary, Code: codes.Unavailable}, unavailable, limit)
	} else {
		p.probe(call{Kind: unary, FailFirst: 1}, unavailable, 1)
	}
	p.probe(call{Kind: unary, Code: codes.Unavailable, Pushback: true}, unavailable, 1)
	p.probe(call{Kind: unary, Code: codes.Internal}, internal, 1)
	if p.options.hedges() {
		p.probe(call{Kind: unary, Idempotent: true, HangFirst: limit - 1}, succeeded, limit)
	}
	if p.options.has(hedging) {
		p.probe(call{Kind: unary, Idempotent: !p.options.hedges(), DelayMS: 2 * int(hedgeDelay.Milliseconds())}, succeeded, 1)
	}
	if p.options.has(roundRobin) && !p.options.has(affinity) {
		p.await("equal shares", p.probeShares) // slow start ends
	}
	if p.options.has(fewStreams) {
		p.await("more connections", p.probeConnections)
	}
	if p.options.has(maxRequests) {
		p.await("the request limit", p.probeRequestLimit) // canceled calls end
	}
}

func (p *player) probe(c call, status string, attempts int) {
	p.noteResets(c)
	o := p.proxied.do(p.ctx, c)
	result := comparison{situation: p.situation, call: c, proxied: o}
	result.mayEject, result.hasEjected = p.world.mayEject.Load(), result.checkPlacement() != nil && p.wasEjected()
	_, err := result.excuse(result.checkPlacement(), placementExceptions)
	if o.status != status || len(o.attempts) != attempts {
		err = fmt.Errorf("want %s after %d attempts", status, attempts)
	}
	if err != nil {
		p.journal.failf("%v\n      call:    %v\n      sidecar: %v", err, c, o)
	}
}

// probeShares checks that the three near pods take turns.
func (p *player) probeShares() error {
	var order []string
	shares := map[string]int{}
	for range 15 {
		for _, a := range p.proxied.do(p.ctx, call{Kind: unary}).attempts {
			order = append(order, a.String())
			shares[a.String()]++
		}
	}
	inTurn := slices.Equal(slices.Collect(maps.Values(shares)), []int{5, 5, 5}) && slices.Equal(order[3:], order[:12])
	if !inTurn && !p.wasEjected() {
		return fmt.Errorf("calls reached %v", order)
	}
	return nil
}

// probeConnections checks that concurrent streams could reach several processes of each pod.
func (p *player) probeConnections() error {
	var streams []func() outcome
	for range 8 * streamsPerConnection {
		streams = append(streams, p.proxied.hold(p.ctx, call{Kind: bidiStream}))
	}
	connections := map[string]int{}
	for _, finish := range streams {
		for _, a := range finish().attempts {
			connections[a.from+" "+a.pod.name]++
		}
	}
	if len(connections) < 8 {
		return fmt.Errorf("the streams used the connections %v", connections)
	}
	return nil
}

func (p *player) probeRequestLimit() error {
	var streams []func() outcome
	for range requestLimit + 2 {
		streams = append(streams, p.proxied.hold(p.ctx, call{Kind: bidiStream}))
	}
	got := map[string]int{}
	for _, finish := range streams {
		got[finish().status]++
	}
	if want := map[string]int{succeeded: requestLimit, unavailable: 2}; !maps.Equal(got, want) {
		return fmt.Errorf("concurrent streams ended %v, want %v", got, want)
	}
	return nil
}

// startWaitingCall starts a call to an empty Service, which wait-for-ready must deliver to the first pod.
func (p *player) startWaitingCall() {
	isHeld := func() error {
		if o := p.proxied.do(p.ctx, call{Kind: unary, Expires: true}); o.status != expired {
			return fmt.Errorf("a call ended %v", o)
		}
		return nil
	}
	if !p.await("wait-for-ready to hold calls", isHeld) {
		return
	}
	var waiting sync.WaitGroup
	waiting.Go(func() {
		c := call{Kind: unary, Encoding: customEncoding, pause: func() {}} // it gets the deadline of a held call
		if o := p.proxied.do(p.ctx, c); o.status != succeeded || len(o.attempts) != 1 {
			p.journal.failf("a compressed call that waited for a pod ended %v", o)
		}
	})
	p.traffic = append(p.traffic, waiting.Wait)
}
