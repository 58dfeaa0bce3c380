//go:build linux

// Package outages raises the problems of callers whose failures no sidecar reports as calls.
//
//	the kernel's failed connections ──▶ connections.go ─┐
//	the targets of proxyless clients ─▶ targets.go ─────┼─▶ findings ──with a cause from explain──▶ problems, Events
//	their load reports ───────────────▶ loads.go ───────┘
package outages

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const (
	scanInterval = 2 * time.Second
	// patience is how long a destination must fail, so that a gap in a rollout is no problem.
	patience = 8 * time.Second
	// maxFindings is the number of findings for the callers of one namespace.
	maxFindings = 64
	// An explanation can query the API server, so a scan makes only a few, and repeats them less and less often.
	explanationsPerScan = 8
	explanationTimeout  = 3 * time.Second
	minCauseAge         = 10 * time.Second
	maxCauseAge         = time.Minute
	// eagerPeriod is how long each scan looks for a cause that a finding needs.
	eagerPeriod = 30 * time.Second
)

// Options has the dependencies of a [Monitor].
type Options struct {
	Explainer   *explain.Explainer
	Calls       *calls.Receiver
	Redirection *kernel.Redirection // may be nil
	Clients     func() []ads.Client
	// Warn is called once when a pod gets a problem that has an Event.
	Warn func(*nodecache.Pod, diagnosis.Problem)
}

// Monitor finds the problems. All methods except Run are safe for concurrent use.
type Monitor struct {
	o       Options
	started time.Time
	result  atomic.Pointer[result]

	// The fields below are owned by Run.
	flows   flowStates
	targets targetStates
	// wereSteady has the failing loads that replaced successful calls, which watches do not.
	wereSteady map[loadKey]bool
	states     map[findingKey]*findingState
}

// result is the immutable outcome of a scan.
type result struct {
	problems    []diagnosis.Problem // each with one subject
	connections map[callstats.ConnectionKey]bool
}

type findingKey struct {
	subject diagnosis.Subject
	what    string // the destination and the kind of failure
}

// finding is a failure that one scan has found.
type finding struct {
	findingKey
	pod *nodecache.Pod // may be nil
	// patience is how long scans must find it.
	patience time.Duration
	// needsCause is set if the finding is only a suspicion without a cause.
	needsCause bool
	explain    func(context.Context) explain.Cause // may be nil
	raise      func(explain.Cause) diagnosis.Problem
	row        callstats.ConnectionKey // zero unless connections fail
}

// findingState lasts while consecutive scans have the finding.
type findingState struct {
	since       time.Time
	cause       explain.Cause
	explainedAt time.Time
	hasEvent    bool
}

// New returns a monitor without problems.
func New(o Options) *Monitor {
	m := &Monitor{o: o, started: time.Now()}
	m.result.Store(&result{})
	return m
}

// Problems returns the current problems. Each has one subject.
func (m *Monitor) Problems() []diagnosis.Problem { return slices.Clone(m.result.Load().problems) }

// MarkFailing sets [callstats.ConnectionCounts.Diagnosed] in the rows for which there is a problem.
func (m *Monitor) MarkFailing(rows []callstats.ConnectionRow) {
	failing := m.result.Load().connections
	for i := range rows {
		key := rows[i].ConnectionKey
		key.Encrypted = false
		rows[i].Diagnosed = failing[key]
	}
}

// Run scans until ctx is canceled.
func (m *Monitor) Run(ctx context.Context) {
	for {
		now := time.Now()
		targets := m.o.Explainer.ProxylessTargets()
		loads := m.o.Calls.LoadSummaries()
		m.update(ctx, slices.Concat(m.findConnections(now), m.findTargets(targets, loads, now), m.findLoads(targets, loads)), now)
		if !notify.Sleep(ctx, scanInterval) {
			return
		}
	}
}

// update publishes the findings that have lasted long enough.
func (m *Monitor) update(ctx context.Context, findings []finding, now time.Time) {
	due := m.track(findings, now)
	m.explain(ctx, due, now)
	next := &result{connections: map[callstats.ConnectionKey]bool{}}
	for _, f := range due {
		state := m.states[f.findingKey]
		if f.needsCause && !state.cause.IsKnown() {
			continue
		}
		p := state.cause.AddTo(f.raise(state.cause), f.subject.Namespace).For(f.subject)
		next.problems = append(next.problems, p)
		next.connections[f.row] = true
		isComplete := f.explain == nil || !state.explainedAt.IsZero()
		if isComplete && !state.hasEvent && f.pod != nil && p.Kind().Event != "" {
			state.hasEvent = true
			m.o.Warn(f.pod, diagnosis.Restrict([]diagnosis.Problem{p}, f.subject.Namespace)[0])
		}
	}
	m.result.Store(next)
}

// track replaces the states, and returns the findings whose patience has run out. At a namespace's limit, it keeps the
// findings that it already has.
func (m *Monitor) track(findings []finding, now time.Time) (due []finding) {
	states := map[findingKey]*findingState{}
	counts := map[string]int{}
	for _, wantsKnown := range []bool{true, false} {
		for _, f := range findings {
			state, isKnown := m.states[f.findingKey]
			if isKnown != wantsKnown || states[f.findingKey] != nil || counts[f.subject.Namespace] == maxFindings {
				continue
			}
			if !isKnown {
				state = &findingState{since: now}
			}
			states[f.findingKey] = state
			counts[f.subject.Namespace]++
			if now.Sub(state.since) >= f.patience {
				due = append(due, f)
			}
		}
	}
	m.states = states
	return due
}

// explain renews the oldest causes. Each namespace gets a turn before any gets its next.
func (m *Monitor) explain(ctx context.Context, findings []finding, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, explanationTimeout)
	defer cancel()
	queue := slices.DeleteFunc(slices.Clone(findings), func(f finding) bool { return !m.needsExplanation(&f, now) })
	slices.SortStableFunc(queue, func(a, b finding) int {
		return m.states[a.findingKey].explainedAt.Compare(m.states[b.findingKey].explainedAt)
	})
	turns := map[string]int{}
	for range min(len(queue), explanationsPerScan) {
		next := 0
		for i := range queue {
			if turns[queue[i].subject.Namespace] < turns[queue[next].subject.Namespace] {
				next = i
			}
		}
		f := queue[next]
		queue = slices.Delete(queue, next, next+1)
		turns[f.subject.Namespace]++
		state := m.states[f.findingKey]
		state.cause = f.explain(ctx)
		state.explainedAt = now
	}
}

func (m *Monitor) needsExplanation(f *finding, now time.Time) bool {
	if f.explain == nil {
		return false
	}
	state := m.states[f.findingKey]
	age := now.Sub(state.since)
	if f.needsCause && !state.cause.IsKnown() && age < eagerPeriod {
		return true
	}
	return now.Sub(state.explainedAt) >= min(max(age/2, minCauseAge), maxCauseAge)
}
