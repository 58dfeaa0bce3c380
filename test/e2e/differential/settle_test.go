//go:build integration

package differential_test

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// heldCallPatience is the time after which a call counts as held by wait-for-ready.
const heldCallPatience = 2 * time.Second

// await repeats check until it passes. Otherwise the history fails and ends.
func (p *player) await(what string, check func() error) bool {
	deadline := time.Now().Add(testbed.Timeout)
	for pause := 50 * time.Millisecond; !p.journal.hasFailed(); pause = min(2*pause, 400*time.Millisecond) {
		isLast := time.Now().After(deadline) || p.ctx.Err() != nil
		err := check()
		if err == nil {
			return true
		}
		if isLast {
			p.journal.failf("timed out waiting for %s: %v", what, err)
		}
		time.Sleep(pause)
	}
	return false
}

// servers returns the pods that can receive calls.
func (p *player) servers() []*pod {
	if p.empty && p.hasStandby {
		return p.standby.ready
	}
	return p.primary.ready
}

// settle waits until both clients have noticed an event or a change. With an agent and a sidecar, it also waits until
// calls are balanced, on the channels that the client already has.
func (p *player) settle() {
	if len(p.primary.terminating) == 0 {
		p.await("the direct client to follow the Service", func() error { return p.follows(p.direct, p.hasServers()) })
	}
	switch {
	case p.event.isHealthy() && p.isServed() && !p.ejected.Load():
		p.balanced = p.await("balanced gRPC calls", func() error { return p.checkBalance(unary) }) &&
			p.await("balanced HTTP requests", func() error { return p.checkBalance(http1) }) && !p.proxied.wasSilent.Load()
		p.knowsPods = p.knowsPods || p.balanced && !p.empty
	case !p.hasServers() && !p.acceptsInVain() && !p.justEmptied:
		p.await("connections to be refused", func() error {
			if o := p.proxied.do(p.ctx, call{Kind: http1}); o.status != refused {
				return fmt.Errorf("a request ended %v", o)
			}
			return nil
		})
	case p.balanced: // an agent's outage changes nothing
	default:
		p.await("the client with a sidecar to follow the Service", func() error { return p.follows(p.proxied, p.isServed()) })
	}
}

// awaitTakeback waits until the connections that bypassed the sidecar are reset. It is for clients that need not
// return to balanced calls, which would show the same.
func (p *player) awaitTakeback() {
	for _, k := range []kind{unary, http1} {
		p.await("the sidecar to take back the connections", func() error {
			ctx, cancel := context.WithCancel(p.ctx)
			if p.waitsForPod() {
				defer time.AfterFunc(heldCallPatience, cancel).Stop()
			}
			defer cancel()
			o := p.proxied.do(ctx, call{Kind: k})
			if len(o.attempts) > 0 && o.attempts[0].viaKubeProxy && !p.proxied.wasSilent.Load() {
				return fmt.Errorf("a call ended %v", o)
			}
			return nil
		})
	}
}

// follows checks that a call reaches no pod that is gone, and that it succeeds if it must.
func (p *player) follows(cl *client, mustSucceed bool) error {
	o := cl.do(p.ctx, call{Kind: unary, Expires: !mustSucceed})
	isGone := func(a attempt) bool { return !slices.Contains(p.servers(), a.pod) }
	if mustSucceed && o.status != succeeded || slices.ContainsFunc(o.attempts, isGone) {
		return fmt.Errorf("a call ended %v", o)
	}
	return nil
}

// checkBalance checks that the sidecar chooses a pod for each call.
func (p *player) checkBalance(k kind) error {
	reached := map[*pod]bool{}
	for i := range 20 {
		c := call{Kind: k}
		if i > 0 {
			c.Key = fmt.Sprint("user-", i)
		}
		o := p.proxied.do(p.ctx, c)
		if o.status == succeeded && p.proxied.wasSilent.Load() {
			return nil
		}
		if o.status != succeeded || o.attempts[0].viaKubeProxy || !slices.Contains(p.servers(), o.attempts[0].pod) {
			return fmt.Errorf("a call ended %v", o)
		}
		if p.home == nil {
			p.home = o.attempts[0].pod
		}
		if reached[o.attempts[0].pod] = true; len(reached) > 1 || p.options.has(affinity) {
			return nil
		}
	}
	return fmt.Errorf("all %s calls reached the same pod", k)
}

// leaveStandby reconnects the clients, which would otherwise stay with the second Service.
func (p *player) leaveStandby() {
	for _, cl := range []**client{&p.direct, &p.proxied} {
		p.await("a new connection to reach the first Service", func() error {
			(*cl).close()
			*cl = (*cl).fresh()
			return p.follows(*cl, p.isServed())
		})
	}
}
