//go:build integration

package healthy_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const pollPause = 25 * time.Millisecond

// alarm is a warning or a failure in a view.
type alarm struct {
	view string
	code string // of the problem; else the label of an explanation's row, or the reason of an Event
	text string

	step  string // in which it was first seen
	times int
}

func (a alarm) resembles(b alarm) bool { return a.view == b.view && a.code == b.code }

func (a alarm) String() string {
	return fmt.Sprintf("%s reported %q %d times, first in %s: %s", a.view, a.code, a.times, a.step, a.text)
}

// observer collects the alarms of all views. It is safe for concurrent use.
type observer struct {
	polls atomic.Int64 // during which the agent was ready

	// mu guards the fields below.
	mu       sync.Mutex
	step     string
	subjects []subject // they are serving
	alarms   []alarm   // the first of each view and code
}

func newObserver() *observer { return &observer{step: "the start"} }

func (o *observer) beginStep(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.step = name
}

func (o *observer) currentStep() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.step
}

func (o *observer) watch(s subject) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !slices.Contains(o.subjects, s) {
		o.subjects = append(o.subjects, s)
	}
}

// unwatch must be called before a subject stops serving.
func (o *observer) unwatch(s subject) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.subjects = slices.DeleteFunc(o.subjects, func(other subject) bool { return other == s })
}

func (o *observer) watched() []subject {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.subjects)
}

func (o *observer) record(alarms ...alarm) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, a := range alarms {
		if isSlowedByTheMachine(a) {
			continue
		}
		i := slices.IndexFunc(o.alarms, a.resembles)
		if i < 0 {
			i = len(o.alarms)
			a.step = o.step
			o.alarms = append(o.alarms, a)
		}
		o.alarms[i].times++
	}
}

func (o *observer) allAlarms() []alarm {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.alarms)
}

// startPolling polls the admin API until stop is called.
func (o *observer) startPolling(socket string) (stop func()) {
	end := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			o.poll(socket)
			select {
			case <-end:
				return
			case <-time.After(pollPause):
			}
		}
	})
	return sync.OnceFunc(func() {
		close(end)
		running.Wait()
	})
}

// poll reads every view of the admin API. The result counts only if the same agent was ready before and afterward.
func (o *observer) poll(socket string) {
	s := newSession(socket)
	defer s.close()
	subjects := o.watched()
	if !s.isReady() {
		return
	}
	alarms := slices.Concat(s.statusAlarms(), s.proxyAlarms(), s.callAlarms())
	for _, subject := range subjects {
		found := s.explanationAlarms(subject)
		if slices.Contains(o.watched(), subject) {
			alarms = append(alarms, found...)
		}
	}
	if s.isReady() {
		o.record(alarms...)
		o.polls.Add(1)
	}
}
