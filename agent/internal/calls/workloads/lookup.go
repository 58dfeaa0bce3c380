// Package workloads adds the current state of workloads to call metrics, for display.
//
// Call metrics outlive their workloads. They also store an Argo Rollout as a Deployment, like the call history and
// authorization policies.
package workloads

import (
	"cmp"
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Lookup caches workloads for one response. It is not safe for concurrent use.
type Lookup struct {
	store *kube.Store
	names map[nodecache.Workload]string // the displayed Kind/name; empty without pods
}

// NewLookup returns a lookup of the workloads of a store's pods.
func NewLookup(store *kube.Store) *Lookup {
	return &Lookup{store: store, names: map[nodecache.Workload]string{}}
}

func (l *Lookup) find(p callstats.Party) string {
	kind, name, _ := strings.Cut(p.Workload, "/")
	w := nodecache.Workload{Namespace: p.Namespace, Kind: kind, Name: name}
	shown, ok := l.names[w]
	if ok {
		return shown
	}
	isRun := func(r *kube.Record) bool {
		return callstats.Party{Namespace: r.Namespace, Workload: r.Workload.String()}.Stable() == p.Stable()
	}
	if kind == "CronJob" && len(l.store.LocalPods(isRun)) > 0 {
		shown = p.Workload
	}
	recorded := w
	if kind == "Deployment" {
		recorded.Kind = "ReplicaSet"
	}
	for _, pod := range l.store.OfWorkload(recorded) {
		shown = p.Workload
		// While a Rollout replaces a Deployment of the same name, both have pods.
		if manager := format.Manager(pod.Common); manager.Kind == "Rollout" {
			shown = manager.String()
			break
		}
	}
	l.names[w] = shown
	return shown
}

// Display returns a party with its workload's actual kind, if the workload has pods.
func (l *Lookup) Display(p callstats.Party) callstats.Party {
	p.Workload = cmp.Or(l.find(p), p.Workload)
	return p
}

// IsGone reports whether a party has a workload without pods. For a CronJob, only this node counts.
func (l *Lookup) IsGone(p callstats.Party) bool { return p.Workload != "" && l.find(p) == "" }

// UpdateReport applies [Lookup.Display] to a report, and marks the workloads without pods.
func (l *Lookup) UpdateReport(report *callstats.Report) {
	for i := range report.Rows {
		r := &report.Rows[i]
		r.CallerGone, r.CalleeGone = l.IsGone(r.Caller), l.IsGone(r.Callee)
		r.Caller, r.Callee = l.Display(r.Caller), l.Display(r.Callee)
	}
	for i := range report.Proxyless {
		r := &report.Proxyless[i]
		r.Caller, r.Callee = l.Display(r.Caller), l.Display(r.Callee)
	}
	for i := range report.Connections {
		r := &report.Connections[i]
		r.Caller, r.Callee = l.Display(r.Caller), l.Display(r.Callee)
	}
}

// UpdateUnused applies [Lookup.Display] to a list of unused methods.
func (l *Lookup) UpdateUnused(u *callstats.Unused) {
	for i, m := range u.Methods {
		u.Methods[i].Callee = l.Display(m.Callee)
	}
	for _, parties := range [][]callstats.Party{u.Unlisted, u.Tunneled, u.ServingHTTP} {
		for i, p := range parties {
			parties[i] = l.Display(p)
		}
	}
}

// SubjectOf returns a pod as the subject of a problem.
func SubjectOf(pod *nodecache.Pod) diagnosis.Subject {
	return diagnosis.Subject{Namespace: pod.Namespace, Workload: format.Manager(pod.Common).String(), Pod: pod.Name}
}
