package calls

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Report returns the response of /calls.
func (r *Receiver) Report() callstats.Report {
	now := time.Now()
	report := callstats.Report{Since: now.UTC(), Gaps: []callstats.Gap{}, Rows: []callstats.Row{}, Silent: r.Silent()}
	report.Proxyless = r.loads.LastMinute(now)
	report.Undercounted = r.Undercounted(now.Add(-time.Hour))
	r.withLedger(func(l *ledger.Ledger) { l.Describe(&report, now) })
	here, zones := r.o.Store.Place().Zone, map[callstats.Party]string{}
	for i := range report.Rows {
		row := &report.Rows[i]
		row.PlaintextFallbacks = r.resolver.CountPlaintextFallbacks(row)
		if row.Caller.Workload != "" {
			row.Caller.Zone = here
		}
		if row.Callee.Revision != "" {
			zone, ok := zones[row.Callee]
			if !ok {
				zone = r.resolver.ZoneOf(&row.Callee)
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
	current := r.o.Health.Get(health.Calls)
	if current != health.OK {
		return current
	}
	reporting, silent := 0, len(r.Silent())
	r.withLedger(func(l *ledger.Ledger) { reporting = l.Connected() })
	if reporting+silent == 0 {
		return current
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

// IsStalled reports whether the sidecar of a pod ("namespace/name") is connected, but has stopped reporting, as when it
// is frozen.
func (r *Receiver) IsStalled(pod string) (isStalled bool) {
	r.withLedger(func(l *ledger.Ledger) { isStalled = l.IsStalled(pod, time.Now()) })
	return isStalled
}
