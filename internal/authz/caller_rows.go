package authz

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// A server does not report calls that used plaintext, and its records are lost with its node. Callers report these
// calls too, but not whether a policy allowed them.

// MayUseTLS reports whether policies can affect calls to a workload (KIND/NAME). That includes a workload without pods
// that had mTLS, or that a policy names.
func (r *Report) MayUseTLS(workload string) bool {
	if i := slices.IndexFunc(r.Workloads, func(w Workload) bool { return w.Name == workload }); i >= 0 {
		return r.Workloads[i].TLS > 0 || r.Workloads[i].Pods == 0
	}
	isNamed := func(t Target) bool { return t.Kind != KindNamespace && t.Matches(workload) }
	return slices.ContainsFunc(r.Policies, func(p PolicyView) bool { return slices.ContainsFunc(p.Targets, isNamed) })
}

// IncludeCallers moves the calls that no server reported from CallerRows to Rows. Call it once, on the merged report of
// all agents. It adds the calls in history that no agent evaluated, because only some agents were queried or
// responded.
func (r *Report) IncludeCallers(history []Row) {
	type call struct {
		workload, method string
		caller           mtls.Identity
	}
	callOf := func(row *Row) call {
		return call{row.Workload, row.Method, mtls.Identity{Namespace: row.Caller.Namespace, Workload: row.Caller.Workload}}
	}
	// include adds the rows that tell more than the rows so far.
	include := func(rows []Row, keep func(*Row) bool) {
		known, denied := map[call]bool{}, map[call]bool{}
		for _, row := range r.Rows {
			c := callOf(&row)
			known[c], denied[c] = true, denied[c] || !row.Permitted
		}
		for _, row := range rows {
			c := callOf(&row)
			// Hidden callers look alike, so an allowed caller must not conceal a denied caller.
			isConcealed := row.IsHidden() && !row.Permitted && !row.Unevaluated && !denied[c]
			if (!known[c] || isConcealed) && keep(&row) {
				row.CallerOnly = true
				r.Rows = append(r.Rows, row)
			}
		}
	}
	include(r.CallerRows, func(row *Row) bool { return row.Caller.ServiceAccount != "" })
	include(r.CallerRows, func(row *Row) bool { return row.Caller.ServiceAccount == "" })
	history = mergeRows(history)
	for i := range history {
		row := &history[i]
		row.Unevaluated = r.IsEnforced(row.Workload) || r.PoliciesOf(row.Workload, ModeShadow) != nil
		row.Permitted = !row.Unevaluated
	}
	// Agents evaluate the history of their own servers, and give orphaned callers the right names.
	evaluated := map[string]bool{}
	for _, w := range r.Workloads {
		evaluated[w.Name] = len(r.Unanswered) == 0 && !w.Since.IsZero()
	}
	include(history, func(row *Row) bool { return !evaluated[row.Workload] && r.MayUseTLS(row.Workload) })
	r.CallerRows = nil
	slices.SortStableFunc(r.Rows, compareRows)
}

// WouldBreak reports whether enforcing all policies may deny calls of a row that can succeed now.
func (r *Report) WouldBreak(row *Row) bool {
	return !row.Permitted && (row.Passed() || row.CallerOnly || row.IsProposable() && !r.IsEnforced(row.Workload))
}
