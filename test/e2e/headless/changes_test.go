//go:build integration

package headless_test

import (
	"fmt"
	"time"
)

// A change begins in its first phase, Kubernetes reacts in the second, and it ends in the third.
const (
	phases    = 3
	phaseTime = 1500 * time.Millisecond
)

// change is what happens to a Service in one step.
type change struct {
	name   string
	phases [phases]func()
	// stops is the number of servers that stop, and stalls is set if one leaves calls unanswered.
	stops  int
	stalls bool
}

func (c change) play(phase int) {
	if c.phases[phase] != nil {
		c.phases[phase]()
	}
}

// nextChange returns a random change. A pod with mTLS cannot start without an agent.
func (h *history) nextChange(o outage) change {
	victim := pick(h.random, h.service.pods...)
	choices := []func(*pod) change{h.crash, h.hang, h.toggle, h.scaleUp, h.replace, h.rollOut, h.goSilent, h.reuseAddress}
	choice := h.random.IntN(len(choices))
	if h.path == encrypted && o != running {
		choice %= 3
	}
	return choices[choice](victim)
}

func (h *history) start(hostname, ip string) { h.notePod(h.service.start(hostname, ip), false) }

func (h *history) scaleUp(*pod) change {
	return change{name: "scale-up", phases: [phases]func(){func() { h.notePod(h.service.scaleUp(), false) }}}
}

func (h *history) toggle(*pod) change {
	h.optsIn, h.hasToggled = !h.optsIn, true
	if h.optsIn {
		h.saved += lostByAReset
	}
	return change{name: "the annotation changes", phases: [phases]func(){func() { h.service.optIn(h.optsIn) }}}
}

func (h *history) crash(p *pod) change {
	s := h.service
	return change{name: p.Pod.Name + " crashes", stops: 1, phases: [phases]func(){
		func() { p.Server.Stop() },
		func() { s.setReady(p, false) },
		func() { s.serve(p) },
	}}
}

func (h *history) hang(p *pod) change {
	s := h.service
	return change{name: p.Pod.Name + " hangs", stalls: true, phases: [phases]func(){
		func() { p.hangs.Store(true) },
		func() { s.setReady(p, false) },
		func() {
			p.hangs.Store(false)
			s.setReady(p, true)
		},
	}}
}

func (h *history) goSilent(p *pod) change {
	s := h.service
	h.hasSilencedAPod = true
	return change{name: p.Pod.Name + " goes silent", stops: 1, stalls: true, phases: [phases]func(){
		func() { s.w.silence(p) },
		func() { s.setReady(p, false) },
		func() {
			s.remove(p)
			h.start(p.hostname, newAddress())
		},
	}}
}

func (h *history) replace(p *pod) change { return h.replaceAll([]*pod{p}) }

func (h *history) rollOut(*pod) change { return h.replaceAll(h.service.ready()) }

func (h *history) replaceAll(old []*pod) change {
	s, hasPreStop, isSilent := h.service, h.random.IntN(2) == 0, h.random.IntN(3) > 0
	each := func(do func(*pod)) func() {
		return func() {
			for _, p := range old {
				do(p)
			}
		}
	}
	c := change{name: fmt.Sprintf("%d pods are replaced (preStop: %t, silent: %t)", len(old), hasPreStop, isSilent), phases: [phases]func(){
		each(func(p *pod) { h.start(p.hostname, newAddress()) }),
		each(func(p *pod) {
			s.terminate(p)
			if !hasPreStop {
				p.Server.GracefulStop()
			}
		}),
		each(func(p *pod) {
			p.Server.GracefulStop()
			s.remove(p)
			if isSilent {
				s.w.silence(p)
			}
		}),
	}}
	c.stops = len(old)
	return c
}

// reuseAddress gives a deleted pod's address to a new pod with another hostname, while DNS is stale.
func (h *history) reuseAddress(p *pod) change {
	s := h.service
	return change{name: p.Pod.Name + " passes its address on", stops: 1, phases: [phases]func(){
		func() {
			s.hasStaleDNS = true
			s.terminate(p)
			p.Server.GracefulStop()
			s.remove(p)
		},
		func() {
			s.hostnames++
			h.start(fmt.Sprint("p", s.hostnames-1), p.IP)
		},
		func() {
			s.hasStaleDNS = false
			h.start(p.hostname, newAddress())
		},
	}}
}
