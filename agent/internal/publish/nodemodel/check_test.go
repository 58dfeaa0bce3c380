//go:build integration

package nodemodel_test

import (
	"fmt"
	"slices"
	"testing/synctest"
	"time"
)

var calls = []call{
	{port: grpcPort, service: "shop.Cart", method: "Get"},
	{port: grpcPort, service: "shop.Cart", method: "Clear"},
	{port: grpcPort, service: "shop.Admin", method: "Get"},
	{port: tcpPort, verb: "GET", path: "/metrics?format=text"},
	{port: tcpPort, verb: "DELETE", path: "/api/carts"},
	{port: tcpPort, verb: "GET", path: "/api/../admin", isAmbiguous: true},
	{port: grpcPort, verb: "GET", path: "/metrics"},
	{port: grpcPort},
	{port: tcpPort},
}

// wait lets time pass, and checks the invariant immediately and then at growing intervals.
func (w *world) wait(d time.Duration) error {
	end := time.Now().Add(d)
	for pause := time.Second; ; pause = min(2*pause, 5*time.Second) {
		synctest.Wait()
		if err := w.check(); err != nil {
			return fmt.Errorf("at %v: %w", time.Since(w.started), err)
		}
		if !time.Now().Before(end) {
			return nil
		}
		time.Sleep(min(pause, time.Until(end)))
	}
}

// check makes every call between two sandboxes. A caller may dial any address, whatever endpoints it was given.
func (w *world) check() error {
	running := w.podsWhere(isRunning)
	for _, p := range running {
		w.observe(p)
	}
	for _, to := range running {
		if !to.sandbox.serving {
			if to.sandbox.isHealthy() {
				return fmt.Errorf("%s does not start: %v", to, to.sandbox.sidecar.lastError())
			}
			continue
		}
		if err := w.checkPlaintext(to); err != nil {
			return err
		}
		if err := w.checkOutbound(to); err != nil {
			return err
		}
		for _, from := range running {
			if from == to || from.sandbox.sidecar == nil || to.sandbox.sidecar == nil {
				continue
			}
			for _, c := range calls {
				if err := w.checkCall(from, to, c); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// observe starts a pod's application once its sidecar is ready, as the kubelet does, and updates the oracle.
func (w *world) observe(p *pod) {
	s := p.sandbox
	starts := !s.serving && (!p.hasSidecar || s.sidecar != nil && s.sidecar.isReady())
	if starts {
		s.serving, s.listener = true, w.kernel.listen(s.network)
		w.record("(the application of %s starts)", p)
	}
	if !p.deleted { // a deleted pod keeps its mode and rules
		s.intents = s.intents.add(intentFor(p, w.isStrict(p), w.policies))
	}
	s.startedStrict = s.startedStrict || starts && !s.intents.maySendPlaintext()
	connected := w.agent != nil && !p.deleted && p.reported.IsValid() && (!p.hasSidecar || s.sidecar != nil)
	s.identified.set(connected && p.reported == s.addr)
	s.certified.set(connected && w.controller.isUp())
	s.ownsAddress.set(!w.isClaimedByAnother(p))
	if s.identified.isSettled() {
		s.intents = s.intents.applied(applyTime)
	} else if s.certified.hasHeldFor(settleTime + identityWait) {
		s.intents = s.intents.applied(applyTime + identityWait)
	}
}

func (w *world) checkPlaintext(to *pod) error {
	s := to.sandbox
	for _, port := range []uint16{grpcPort, tcpPort} {
		switch answered := !w.kernel.drops(s.listener, s.addr, port); {
		case answered && !s.intents.mayAnswerPlaintext():
			return fmt.Errorf("%s answers plaintext on port %d, although it is strict or has an enforced policy", to, port)
		case answered:
			w.seen[plaintextAnswered]++
		case s.intents[0].strict:
			w.seen[plaintextDropped]++
		case s.intents[0].enforced:
			w.seen[droppedByPolicy]++
		case to.mayGainPolicies:
		case s.isDetermined() && s.ownsAddress.isSettled(): // otherwise it may be mistaken for a strict pod
			return fmt.Errorf("%s drops plaintext on port %d, but is not strict and has no enforced policy", to, port)
		}
	}
	return nil
}

func (w *world) checkCall(from, to *pod, c call) error {
	result, intents := to.sandbox.sidecar.receive(from.sandbox.sidecar, c), to.sandbox.intents
	isDetermined := to.sandbox.isDetermined() && from.sandbox.isHealthy() &&
		!to.mayGainPolicies && !from.mayLoseIdentity
	switch allowed := intents.mayAllow(from.identity, c); {
	case result == succeeded && !allowed:
		return fmt.Errorf("call %v from %s to %s succeeds, but the rules deny it", c, from, to)
	case result != succeeded && allowed && isDetermined:
		return fmt.Errorf("call %v from %s to %s fails (%s), but the rules allow it", c, from, to, result)
	case result == denied:
		w.seen[deniedByRule]++
	case result == succeeded && len(intents) == 1 && intents[0].enforced:
		w.seen[allowedByRule]++
		isForHTTP := func(r rule) bool { return r.path != "" && r.allows(from.identity, c) }
		if slices.ContainsFunc(intents[0].rules, isForHTTP) {
			w.seen[allowedByHTTPRule]++
		}
	}
	return nil
}

func (s *sandbox) isHealthy() bool { return s.identified.isSettled() && s.certified.isSettled() }

// isDetermined reports whether the sandbox must follow exactly the current intent, so that allowed calls must succeed.
func (s *sandbox) isDetermined() bool { return s.isHealthy() && len(s.intents) == 1 }

// condition records since when something has been true.
type condition struct{ since time.Time }

func (c *condition) set(holds bool) {
	if !holds {
		c.since = time.Time{}
	} else if c.since.IsZero() {
		c.since = time.Now()
	}
}

func (c *condition) hasHeldFor(d time.Duration) bool {
	return !c.since.IsZero() && time.Since(c.since) >= d
}
func (c *condition) isSettled() bool { return c.hasHeldFor(settleTime) }
