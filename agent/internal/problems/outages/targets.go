//go:build linux

package outages

import (
	"context"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// targetStates has what the last scan knew about each client's targets.
type targetStates map[findingKey]targetState

type targetState struct {
	since time.Time // when the client was first seen with the target
	// wasIdle is set if the client had made no calls for a minute when the target last worked.
	wasIdle bool
	// lastWorked is when the target was last not suspect, or zero. hasMatched is set if a call has succeeded since.
	lastWorked time.Time
	hasMatched bool
}

// rulePatience is how long a client gets to show that its calls match a rule which the agent cannot check.
const rulePatience = 20 * time.Second

// lacksMatch reports whether a client should have completed a call by now if a rule matched its calls: it was making
// calls before the routes changed, or it is new, and gRPC resolves a target for its first call.
func (s *targetState) lacksMatch(isNewClient bool) bool {
	if s.lastWorked.IsZero() {
		return isNewClient && !s.hasMatched
	}
	return !s.wasIdle && !s.hasMatched
}

// findTargets returns the targets of proxyless clients that no call can reach. A client does not report such calls, so
// only its earlier calls show whether a Service was scaled to zero because nobody needs it.
func (m *Monitor) findTargets(
	targets []explain.ProxylessTarget, loads []calls.LoadSummary, now time.Time,
) (findings []finding) {
	before := m.targets
	m.targets = targetStates{}
	for i := range targets {
		t := &targets[i]
		key := findingKey{t.Client, "target " + t.Name}
		state, isKnown := before[key]
		if !isKnown {
			state.since = now
		}
		load := loadOf(t, loads)
		if !t.IsSuspect {
			state.wasIdle = t.Pod != nil && load == nil && now.Sub(state.since) > patience
			state.lastWorked = now
			state.hasMatched = false
		} else if load != nil && load.LastOK.Sub(state.lastWorked) > 2*scanInterval {
			state.hasMatched = true
		}
		m.targets[key] = state
		isScaledToZero := state.wasIdle && t.HasNoPods
		isDisproved := load != nil && now.Sub(load.LastOK) < patience
		if !t.IsSuspect || isScaledToZero || isDisproved {
			continue
		}
		wait := patience
		if t.MayMatchOtherRule {
			if !state.lacksMatch(t.Pod != nil && t.Pod.Created.After(m.started)) {
				continue
			}
			wait = rulePatience
		}
		findings = append(findings, finding{
			findingKey: key,
			pod:        t.Pod,
			patience:   wait,
			needsCause: true,
			explain:    func(ctx context.Context) explain.Cause { return m.o.Explainer.TargetCause(ctx, t) },
			raise:      func(cause explain.Cause) diagnosis.Problem { return raiseForTarget(t, cause) },
		})
	}
	return findings
}

func raiseForTarget(t *explain.ProxylessTarget, cause explain.Cause) diagnosis.Problem {
	if cause.HasEndpoints {
		return diagnosis.ConnectionsFailing.Raise("the proxyless client cannot connect to xds:///%s", t.Name).To(t.Service)
	}
	if t.MayMatchOtherRule {
		return diagnosis.TargetUnknown.Raise("no call to xds:///%s has succeeded with the current routes", t.Name).To(t.Service)
	}
	return diagnosis.TargetUnknown.Raise("calls to xds:///%s reach no endpoint", t.Name).To(t.Service)
}

// loadOf returns the last minute's calls from a client's workload to the target's Service, or nil.
func loadOf(t *explain.ProxylessTarget, loads []calls.LoadSummary) *calls.LoadSummary {
	i := slices.IndexFunc(loads, func(l calls.LoadSummary) bool { return l.Service == t.Service && isCaller(t, &l) })
	if i < 0 || !t.IsResolved {
		return nil
	}
	return &loads[i]
}

func isCaller(t *explain.ProxylessTarget, l *calls.LoadSummary) bool {
	return t.Pod != nil && t.Pod.Namespace == l.Caller.Namespace && calls.CallerOf(t.Pod) == l.Caller
}
