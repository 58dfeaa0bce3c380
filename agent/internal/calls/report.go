package calls

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
)

// Report returns the response of /calls.
func (r *Receiver) Report() callstats.Report {
	now := time.Now()
	report := callstats.Report{Since: now.UTC(), Gaps: []callstats.Gap{}, Rows: []callstats.Row{}, Silent: r.Silent()}
	report.Undercounted = r.Undercounted(now.Add(-time.Hour))
	r.mu.Lock()
	if s := r.state; s != nil {
		report.Since = s.since.UTC()
		report.Gaps = append(report.Gaps, s.gaps...)
		report.MinuteSeconds = s.minuteSeconds(now)
		report.Connections = s.describeConnections(now)
		for _, row := range s.rows {
			if described := row.describe(now); len(described.Outcomes) > 0 {
				report.Rows = append(report.Rows, described)
			}
		}
	}
	r.mu.Unlock()
	here, zones := r.o.Store.Place().Zone, map[callstats.Party]string{}
	for i := range report.Rows {
		row := &report.Rows[i]
		row.PlaintextFallbacks = r.countPlaintextFallbacks(row)
		if row.Caller.Workload != "" {
			row.Caller.Zone = here
		}
		if row.Callee.Revision != "" {
			zone, ok := zones[row.Callee]
			if !ok {
				zone = r.zoneOf(&row.Callee)
				zones[row.Callee] = zone
			}
			row.Callee.Zone = zone
		}
	}
	slices.SortFunc(report.Rows, func(a, b callstats.Row) int {
		return cmp.Or(cmp.Compare(a.Caller.String(), b.Caller.String()), cmp.Compare(a.Callee.String(), b.Callee.String()),
			cmp.Compare(a.Callee.Revision, b.Callee.Revision), cmp.Compare(a.Service, b.Service), cmp.Compare(a.Method, b.Method))
	})
	report.At = now.UTC()
	return report
}

// State returns the state of the calls component.
func (r *Receiver) State() health.State {
	state := r.o.Health.Get(health.Calls)
	if state != health.OK {
		return state
	}
	reporting, silent := 0, len(r.Silent())
	r.mu.Lock()
	if r.state != nil {
		for _, list := range r.state.sidecars {
			for _, sc := range list {
				if sc.stream != nil {
					reporting++
				}
			}
		}
	}
	r.mu.Unlock()
	if reporting+silent == 0 {
		return state
	}
	return health.On("", fmt.Sprintf("%s reporting, %s not reporting", format.Plural(reporting, "sidecar"), format.Plural(silent, "client")))
}

// Silent returns the connected clients that do not report call metrics.
func (r *Receiver) Silent() []callstats.Silent {
	if r.o.Silent == nil {
		return []callstats.Silent{}
	}
	return append([]callstats.Silent{}, r.o.Silent()...)
}

// describe returns the row as served by /calls, merging flags that have the same reason into one outcome. Receiver.mu
// must be held.
func (r *row) describe(now time.Time) callstats.Row {
	out := callstats.Row{Caller: r.caller, Callee: r.callee, Service: r.service, Method: r.method, Encrypted: r.encrypted, Latency: r.recent.sum(now)}
	out.StatusInBody = r.statusInBody
	add := func(one callstats.Outcome) {
		i := slices.IndexFunc(out.Outcomes, func(p callstats.Outcome) bool { return p.Status == one.Status && p.Why() == one.Why() })
		switch {
		case one.Total == 0:
		case i < 0:
			out.Outcomes = append(out.Outcomes, one)
		default:
			out.Outcomes[i].Total += one.Total
			out.Outcomes[i].Minute += one.Minute
		}
	}
	for _, o := range r.outcomes {
		one := callstats.Outcome{Status: o.status, Total: o.total, Minute: o.recent.sum(now)}
		one.SetReason(o.reason(""))
		if one.Minute > 0 && one.IsFailure() {
			if last := o.recent.lastTime(); last.After(out.LastFailure) {
				out.LastFailure = last
			}
		}
		if o.noEndpoint != nil {
			part := callstats.Outcome{Status: o.status, Total: o.noEndpoint.total, Minute: o.noEndpoint.recent.sum(now)}
			part.SetReason(callstats.NoEndpoint(r.service))
			part.Minute = min(part.Minute, one.Minute) // merged reports can expire at slightly different times
			one.Total -= part.Total
			one.Minute -= part.Minute
			add(part)
		}
		add(one)
	}
	slices.SortFunc(out.Outcomes, func(a, b callstats.Outcome) int {
		return cmp.Or(cmp.Compare(a.Status, b.Status), cmp.Compare(a.Reason, b.Reason))
	})
	return out
}

// zoneOf returns the zone of a revision's pods, or "" if they span several zones.
func (r *Receiver) zoneOf(revision *callstats.Party) (zone string) {
	owner := r.owners.find(revision.Namespace + "/" + revision.Revision)
	if owner == nil {
		return ""
	}
	for i, pod := range r.o.Store.OfOwner(owner.Key) {
		if i > 0 && pod.Zone != zone {
			return ""
		}
		zone = pod.Zone
	}
	return zone
}

// bareName returns the name of a workload without its kind.
func bareName(workload string) string {
	_, name, _ := strings.Cut(workload, "/")
	return name
}
