//go:build integration

package differential_test

import (
	"cmp"
	"errors"
	"fmt"
)

// situation is what the oracle knows about the moment of a call.
type situation struct {
	history
	event        event // the node's last event
	during       event // the event that happens while the call is in flight, if any
	empty        bool  // the Service has no pods
	justEmptied  bool  // it lost them in this round
	isRollingOut bool  // the call is one of a sequence while the old pods stop
	stale        bool  // the pods have changed since the agent went down

	// What the sidecar had loaded at the last event, if the Service has a route.
	hasRules, hasPassthrough bool

	knowsPods  bool // the sidecar has balanced calls across the current pods, or their predecessors
	usesEgress bool // it has done so for a call to port 15001
	leader     *pod // the only pod that is ready, or was last
	balanced   bool // the sidecar has balanced calls across the current pods, and has no reason to stop
	home       *pod // the pod that the default hash key first reached
	mayEject   bool // the sidecar may have lost a connection or its lease
	hasEjected bool // and has then ejected a pod of this history for reset calls
	wasSilent  bool // see [client]
	lostCalls  int  // how many earlier calls of a sequence failed during the event
}

func (s *situation) enter(e event) {
	s.event, s.stale, s.justEmptied = e, false, false
	if e.sidecarIsDown() {
		s.balanced, s.knowsPods, s.usesEgress = false, false, false
	}
}

func (s *situation) apply(c change) {
	if c == scaleToZero {
		s.knowsPods, s.usesEgress = false, false
	}
	s.empty, s.stale, s.balanced, s.home = c == scaleToZero, s.event.agentIsDown(), false, nil
	s.justEmptied = s.empty
}

// hasServers reports whether a direct call reaches a pod.
func (s situation) hasServers() bool { return !s.empty || s.hasStandby }

// isServed reports whether a call of the client with a sidecar must reach a pod.
func (s situation) isServed() bool { return s.hasServers() && !s.acceptsInVain() }

// waitsForPod reports whether wait-for-ready may hold a call.
func (s situation) waitsForPod() bool {
	return s.empty && s.options.has(waitForReady) && !s.event.sidecarIsDown()
}

// comparison is a call with its two outcomes.
type comparison struct {
	situation
	call            call
	direct, proxied outcome
}

// verdict returns an error if the sidecar was worse than kube-proxy or broke a promise, or else the exception that
// excuses a difference, if one was needed.
func (c comparison) verdict() (*exception, error) {
	if want := c.expectedStatus(); c.direct.status != want {
		return nil, fmt.Errorf("the test is wrong: the direct call should end %s", want)
	}
	if err := c.checkAttempts(); err != nil {
		return nil, err
	}
	if err := c.checkLeader(); err != nil {
		return nil, err
	}
	moved, errMoved := c.excuse(c.checkPlacement(), placementExceptions)
	differs, errDiffers := c.excuse(c.difference(), outcomeExceptions)
	return cmp.Or(differs, moved), cmp.Or(errDiffers, errMoved)
}

func (c comparison) checkLeader() error {
	for _, a := range c.proxied.attempts {
		if c.leader != nil && a.pod != c.leader && !c.wasSilent {
			return fmt.Errorf("the call did not go to the leader %s", c.leader.name)
		}
	}
	return nil
}

// excuse returns the exception that covers err, or else err.
func (c comparison) excuse(err error, exceptions []exception) (*exception, error) {
	for i, e := range exceptions {
		if err != nil && e.applies(c) {
			return &exceptions[i], nil
		}
	}
	return nil, err
}

// expectedStatus keeps the test from passing because both clients fail.
func (c comparison) expectedStatus() string {
	switch {
	case !c.hasServers() && c.call.Kind.isGRPC():
		return unavailable
	case !c.hasServers():
		return refused
	case c.call.Expires:
		return expired
	case c.call.HTTPStatus != 0:
		return httpStatus(c.call.HTTPStatus)
	}
	return c.call.Code.String()
}

func (c comparison) difference() error {
	switch {
	case c.waitsForPod() && (c.proxied.status == expired || c.proxied.status == timedOut): // as the option promises
	case c.proxied.status == c.expectedStatus() && (c.call.Expires || !c.hasServers()): // no server completed the call
	case c.proxied.status != c.direct.status:
		return errors.New("the statuses differ")
	case c.proxied.message != c.direct.message:
		return errors.New("the status messages differ")
	case c.proxied.content != c.direct.content:
		return fmt.Errorf("the client received %s instead of %s", c.proxied.content, c.direct.content)
	}
	return nil
}
