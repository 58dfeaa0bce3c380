//go:build linux

package outages

import (
	"cmp"
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

const (
	// If half of the calls return NOT_FOUND, ten in a row do so once in a thousand times.
	minNotOK  = 10
	nearlyAll = 0.95
	// minWatch is the mean duration from which calls can be streams that end at their own deadline.
	minWatch = 250 * time.Millisecond
)

// loadKey identifies a [calls.LoadSummary].
type loadKey struct {
	caller, callee callstats.Party
	service        string
}

// findLoads returns the destinations at which nearly all calls of a workload's proxyless clients are not OK.
func (m *Monitor) findLoads(targets []explain.ProxylessTarget, loads []calls.LoadSummary) (findings []finding) {
	before := m.wereSteady
	m.wereSteady = map[loadKey]bool{}
	for i := range loads {
		l := &loads[i]
		if !isNearlyAllNotOK(l) || l.Caller.Workload == "" {
			continue
		}
		key := loadKey{l.Caller, l.Callee, l.Service}
		m.wereSteady[key] = l.WasSteady || before[key]
		cause := m.o.Explainer.TimeoutCause(l.Caller.Namespace, l.Service, l.Duration)
		p := cause.AddTo(raiseForLoad(l, cause.IsKnown() || m.wereSteady[key]), l.Caller.Namespace)
		for _, subject := range subjectsOf(l, targets) {
			findings = append(findings, finding{
				findingKey: findingKey{subject, "calls " + cmp.Or(l.Service, l.Callee.String())},
				raise:      func(explain.Cause) diagnosis.Problem { return p },
			})
		}
	}
	return findings
}

func isNearlyAllNotOK(l *calls.LoadSummary) bool {
	return l.Latest.NotOK >= minNotOK && l.Latest.NotOK >= nearlyAll*l.Latest.Calls
}

// raiseForLoad returns a warning, or a note if the calls can be watches. Load reports have no statuses.
func raiseForLoad(l *calls.LoadSummary, isNoWatch bool) diagnosis.Problem {
	destination := "Service " + l.Service
	switch {
	case l.Service != "":
	case l.Callee.Namespace == l.Caller.Namespace:
		destination = l.Callee.String()
	default:
		destination = "a workload of another namespace"
	}
	text := fmt.Sprintf("%.0f of %.0f proxyless calls to %s were not OK in the last minute",
		l.Minute.NotOK, l.Minute.Calls, destination)
	if l.Duration >= minWatch {
		text += fmt.Sprintf(", after about %s each, as when a watch or a slow call reaches its deadline",
			l.Duration.Round(100*time.Millisecond))
		if !isNoWatch {
			return diagnosis.CallsNotOK.Raise("%s", text).To(l.Service)
		}
	}
	return diagnosis.CallsFailing.Raise("%s", text).To(l.Service).Partly().
		Advising("find the status in the logs of the client or the server, because proxyless clients do not report it")
}

// subjectsOf returns the connected pods of the calling workload, or else the workload.
func subjectsOf(l *calls.LoadSummary, targets []explain.ProxylessTarget) (subjects []diagnosis.Subject) {
	for i := range targets {
		if isCaller(&targets[i], l) {
			subjects = append(subjects, targets[i].Client)
		}
	}
	if len(subjects) == 0 {
		return []diagnosis.Subject{{Namespace: l.Caller.Namespace, Workload: l.Caller.Workload}}
	}
	return subjects
}
