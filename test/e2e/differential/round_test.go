//go:build integration

package differential_test

import (
	"context"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// playRound plays one round of all histories: the node's event, the changes of the Services, and the calls.
func (w *world) playRound(events []event, i int) {
	e, start := events[i], time.Now()
	w.mayEject.Store(true)
	w.playEvent(i, e)
	if isCalm(events, i) {
		defer w.forbidEjections()()
	}
	recovered := time.Since(start)
	w.playFirstCalls(i, e)
	w.playChanges(i, e)
	w.each(i, func(p *player) { p.mayWaitForAgent(func() { p.playCalls(p.rounds[i]) }) })
	w.playMishaps(events, i)
	if !e.sidecarIsDown() {
		w.injected.Envoy.WaitReady(w.t, testbed.Timeout) // fails if it has crashed
		w.checkEjections()
	}
	w.t.Logf("%s: %.1fs, and %.1fs for the calls", e, recovered.Seconds(), (time.Since(start) - recovered).Seconds())
}

// each calls f concurrently for the histories that have begun by round i, and waits.
func (w *world) each(i int, f func(*player)) {
	var all sync.WaitGroup
	for _, p := range w.players {
		if p.firstRound <= i && !p.journal.hasFailed() {
			all.Go(func() { f(p) })
		}
	}
	all.Wait()
}

// playEvent applies an event while calls are in flight, and waits for the return to balanced calls.
func (w *world) playEvent(i int, e event) {
	w.each(i-1, func(p *player) {
		if !p.isWaitingForAgent() {
			p.startTraffic(e)
		}
	})
	w.apply(e)
	endpoints := w.endpoints()
	w.each(i, func(p *player) {
		p.finishWaitingCalls()
		p.journal.logf("round %d: %s", i, e)
		p.noteClusters(endpoints)
		if p.enter(e); e == sidecarRestarts {
			p.forgetEjections()
		}
		if e.sidecarIsDown() && p.hasStandby && !p.empty {
			p.stopTraffic()
			p.leaveStandby() // the exiting sidecar may have reset a connection attempt
		}
		if e == sidecarRestarts && p.route == "" {
			p.stopTraffic() // a connection returns to the sidecar only once its stream has ended
		}
		if p.firstRound < i {
			if e == sidecarRestarts && p.hasServers() && !p.isServed() {
				p.awaitTakeback()
			}
			p.settle()
		}
		p.stopTraffic()
	})
}

// playFirstCalls begins the histories whose first round is i. An absent agent returns only after these calls, and
// they get too little time to sit out one of the sidecar's timeouts.
func (w *world) playFirstCalls(i int, e event) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var clock sync.WaitGroup
	if e.agentIsDown() {
		clock.Go(func() {
			w.waitSidecarTime(ctx, firstCallPatience)
			cancel()
		})
	}
	w.each(i, func(p *player) {
		switch {
		case p.firstRound < i:
		case p.needsAgent():
			p.mayWaitForAgent(func() { p.playFirstCalls(p.ctx) })
		default:
			p.playFirstCalls(ctx)
		}
	})
	cancel()
	clock.Wait()
}

// playChanges changes the Services while calls are in flight.
func (w *world) playChanges(i int, e event) {
	w.each(i, func(p *player) { p.beforeChange(p.rounds[i].change) })
	for _, p := range w.players {
		c, s := p.rounds[i].change, p.primary
		if c == rollout || c == scaleToZero {
			s.terminating, s.ready = s.ready, nil
		}
		s.silent = append(s.silent, s.terminating...)
		if c == scaleToZero {
			s.stopTerminatingPods()
		} else if c != "" {
			w.startRevision(s)
		}
	}
	w.publish(e)
	w.each(i, func(p *player) { p.afterChange(p.rounds[i].change) })
}
