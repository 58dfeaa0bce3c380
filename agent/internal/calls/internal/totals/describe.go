package totals

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// DescribeRows returns the rows with calls as served by /calls, in any order. A nil filter selects all.
func (t *Table) DescribeRows(now time.Time, filter func(RowKey) bool) (rows []callstats.Row) {
	for key, r := range t.rows {
		if filter != nil && !filter(key) {
			continue
		}
		if described := r.describe(now); len(described.Outcomes) > 0 {
			rows = append(rows, described)
		}
	}
	return rows
}

// describe returns the row as served by /calls, merging flags that have the same reason into one outcome.
func (r *row) describe(now time.Time) callstats.Row {
	out := callstats.Row{Caller: r.Caller, Callee: r.Callee, Service: r.Service, Method: r.Method, Encrypted: r.Encrypted, Latency: r.recent.sum(now)}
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
		one := callstats.Outcome{Status: o.Status, Total: o.total, Minute: o.recent.sum(now)}
		one.SetReason(o.Reason(""))
		last := &out.LastSuccess
		if one.IsFailure() {
			last = &out.LastFailure
		}
		if one.Minute > 0 && one.Verdict() != callstats.VerdictCanceled && o.recent.lastTime().After(*last) {
			*last = o.recent.lastTime()
		}
		if one.Verdict() == callstats.VerdictUnseen {
			out.StatusInBody = true
		}
		wasServed := one.Why().IsServersResponse() && !one.IsFailure()
		if o.fallbacks != nil && wasServed && r.Service != "" {
			out.ClusterIPFallbacks += min(o.fallbacks.recent.sum(now), one.Minute)
		}
		if o.noEndpoint != nil {
			part := callstats.Outcome{Status: o.Status, Total: o.noEndpoint.total, Minute: o.noEndpoint.recent.sum(now)}
			part.SetReason(callstats.NoEndpoint(r.Service))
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
