//go:build integration

package headless_test

import (
	"fmt"
	"slices"
	"time"
)

// A change begins in its first phase, Kubernetes reacts in the second, and it ends in the third. An absent agent returns
// before the fourth.
const (
	phases    = 4
	phaseTime = 1500 * time.Millisecond
)

// change is what happens to a Service in one step.
type change struct {
	name   string
	phases [phases]func()
	// stops is the number of servers that stop.
	stops int
	// stalled is the pod that leaves calls unanswered, or nil.
	stalled *pod
	toggles bool
	// repair undoes the change in the next step. It may be nil.
	repair func()
}

func (c change) play(phase int) {
	if c.phases[phase] != nil {
		c.phases[phase]()
	}
}

// nextChange returns a random change.
func (h *history) nextChange(o outage) change {
	s := h.service
	if len(h.steps) < len(h.script) {
		return h.script[len(h.steps)](h, s.pods[0])
	}
	choices := []func(*pod) change{h.crash, h.hang, h.toggle, h.goSilent, h.failProbes}
	if h.path != encrypted || o == running { // a pod with mTLS cannot start without an agent
		choices = append(choices, h.scaleUp, h.replace, h.rollOut, h.reuseAddress)
	}
	if named := h.named(); !named.isDeleted && !named.hasWrongSelector {
		choices = append(choices, h.deleteService, h.mistypeSelector)
	}
	if s.leader != "" {
		choices = append(choices, h.moveLeader, h.moveLeader, h.moveLeader)
	}
	victim := pick(h.random, s.ready()...)
	return pick(h.random, choices...)(victim)
}

func (h *history) start(hostname, ip string) { h.notePod(h.service.start(hostname, ip), false) }

// remove deletes a pod. Its address then drops packets.
func (h *history) remove(p *pod) {
	p.shutDown()
	h.service.remove(p)
	h.service.w.silence(p)
}

func (h *history) scaleUp(*pod) change {
	return change{name: "scale-up", phases: [phases]func(){func() { h.notePod(h.service.scaleUp(), false) }}}
}

func (h *history) toggle(*pod) change {
	s := h.service
	return change{name: "the annotation changes", toggles: true, phases: [phases]func(){func() { s.optIn(!s.optsIn) }}}
}

func (h *history) deleteService(*pod) change {
	s := h.named()
	return h.mistake("the Service is deleted", s.delete, s.recreate)
}

func (h *history) mistypeSelector(*pod) change {
	s := h.named()
	return h.mistake("the selector is wrong", func() { s.setSelector("typo") }, func() { s.setSelector(s.name) })
}

// mistake returns a change that is repaired immediately, within its step, or during the next change.
func (h *history) mistake(name string, commit, repair func()) change {
	switch h.random.IntN(3) {
	case 0:
		return change{name: name + " for a moment", phases: [phases]func(){func() {
			commit()
			repair()
		}}}
	case 1:
		return change{name: name + " for two phases", phases: [phases]func(){commit, nil, repair}}
	}
	return change{name: name + " until the next step", phases: [phases]func(){commit}, repair: repair}
}

// failProbes makes all pods unready, although they keep serving.
func (h *history) failProbes(*pod) change {
	s := h.service
	setAll := func(isReady bool) func() {
		return func() {
			for _, p := range s.pods {
				s.setReady(p, isReady)
			}
		}
	}
	return change{name: "all probes fail", phases: [phases]func(){setAll(false), nil, nil, setAll(true)}}
}

// moveLeader elects another pod, before or after the leader has resigned. The former leader closes its connections.
func (h *history) moveLeader(old *pod) change {
	s := h.service
	next := pick(h.random, slices.DeleteFunc(slices.Clone(s.pods), func(p *pod) bool { return p == old })...)
	elect := func() { s.setLeader(next, true) }
	resign := func() {
		s.setLeader(old, false)
		old.shutDown()
		s.serve(old)
	}
	c := change{name: old.Pod.Name + " hands over to " + next.Pod.Name, stops: 1, phases: [phases]func(){elect, resign}}
	if h.random.IntN(2) == 0 {
		c.name += " after a gap"
		c.phases = [phases]func(){resign, elect}
	}
	return c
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
	return change{name: p.Pod.Name + " hangs", stalled: p, phases: [phases]func(){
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
	return change{name: p.Pod.Name + " goes silent", stops: 1, stalled: p, phases: [phases]func(){
		func() { s.w.silence(p) },
		func() { s.setReady(p, false) },
		func() { s.remove(p) },
		func() { h.start(p.hostname, newAddress()) },
	}}
}

func (h *history) replace(p *pod) change { return h.replaceAll([]*pod{p}) }

func (h *history) rollOut(*pod) change { return h.replaceAll(h.service.ready()) }

func (h *history) replaceAll(old []*pod) change {
	hasPreStop := h.random.IntN(2) == 0
	each := func(do func(*pod)) func() {
		return func() {
			for _, p := range old {
				do(p)
			}
		}
	}
	name := fmt.Sprintf("%d pods are replaced (preStop: %t)", len(old), hasPreStop)
	return change{name: name, stops: len(old), phases: [phases]func(){
		each(func(p *pod) { h.start(p.hostname, newAddress()) }),
		each(func(p *pod) {
			h.service.terminate(p)
			if !hasPreStop {
				p.shutDown()
			}
		}),
		each(h.remove),
	}}
}

// reuseAddress gives a deleted pod's address to a new pod with another hostname, while DNS is stale.
func (h *history) reuseAddress(p *pod) change {
	s := h.service
	return change{name: p.Pod.Name + " passes its address on", stops: 1, phases: [phases]func(){
		func() {
			s.hasStaleDNS = true
			s.terminate(p)
			h.remove(p)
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
