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
		}
		m.targets[key] = state
		isScaledToZero := state.wasIdle && t.HasNoPods
		isDisproved := load != nil && now.Sub(load.LastOK) < patience
		if !t.IsSuspect || isScaledToZero || isDisproved {
			continue
		}
		findings = append(findings, finding{
			findingKey: key,
			pod:        t.Pod,
			patience:   patience,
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
