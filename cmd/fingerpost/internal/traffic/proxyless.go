package traffic

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// proxylessColumn shows the calls of proxyless clients, which have no success rate and no latency.
var proxylessColumn = cli.Column[topRow]{
	Head: "PROXYLESS", Kind: cli.IfAny, Text: func(r *topRow) string { return r.Proxyless.Describe() },
	Whole: func(r *topRow) int { return len(r.Proxyless.Describe()) },
}

// selectProxyless returns the calls of proxyless clients whose callee matches.
func selectProxyless(reports []callstats.Report, m *matcher) (rows []callstats.ProxylessRow) {
	for i := range reports {
		rows = append(rows, reports[i].Proxyless...)
	}
	return slices.DeleteFunc(rows, func(r callstats.ProxylessRow) bool { return !m.matches(calleeOf(r.Ends())) })
}

// addProxyless adds the calls of proxyless clients to the rows, by name.
func (a *topResult) addProxyless(name func(*callstats.Row) string) {
	for _, p := range a.proxyless {
		row := topRow{Namespace: calleeOf(p.Ends()).namespace, Name: cmp.Or(name(p.Ends()), "unknown")}
		i := slices.IndexFunc(a.rows, func(r topRow) bool { return r.Namespace == row.Namespace && r.Name == row.Name })
		if i < 0 {
			row.figures = newFigures(&callstats.Sum{Outcomes: []callstats.Outcome{}}, nil)
			i, a.rows = len(a.rows), append(a.rows, row)
		}
		a.rows[i].Proxyless.Add(p.ProxylessRate)
	}
}

// describeProxyless returns a note that names the proxyless callers, if there are any.
func describeProxyless(rows []callstats.ProxylessRow, namespace string) []string {
	var callers []callstats.Party
	for i := range rows {
		callers = append(callers, rows[i].Caller)
	}
	if len(callers) == 0 {
		return nil
	}
	return []string{"PROXYLESS has the calls of " + listParties(callstats.SortParties(callers), namespace) +
		`; "not OK" includes statuses such as NOT_FOUND`}
}
