package traffic

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// findFallbacks returns warnings about the calls that the ClusterIP fallback served. They succeed, so no figure shows them.
func findFallbacks(reports []callstats.Report) (warnings []ui.Warning) {
	if calls := summarizeCalls(reports, func(r *callstats.Row) uint64 { return r.PlaintextFallbacks }); calls != "" {
		text := fmt.Sprintf("%s fell back from mTLS to plaintext in the last minute; "+
			"if this continues, run fingerpost check to find NetworkPolicies that block port %d", calls, mtls.Port)
		warnings = append(warnings, ui.Warning{Headline: "Some calls fell back to plaintext", Details: []string{text}})
	}
	if calls := summarizeCalls(reports, countUnbalanced); calls != "" {
		text := calls + unbalancedText + "; " + unbalancedAdvice
		warnings = append(warnings, ui.Warning{Headline: "Some calls fell back to the ClusterIP", Details: []string{text}})
	}
	return warnings
}

// describeFallbacks returns the warnings of [findFallbacks] as notes below a table.
func describeFallbacks(reports []callstats.Report) (notes []string) {
	for _, w := range findFallbacks(reports) {
		notes = append(notes, w.Details...)
	}
	return notes
}

const (
	unbalancedText   = " fell back to the ClusterIP in the last minute, without load balancing"
	unbalancedAdvice = "if this continues, run fingerpost explain call to see why no pod is reachable"
)

// countUnbalanced counts the calls that the ClusterIP fallback served, except those in [callstats.Row.PlaintextFallbacks].
func countUnbalanced(r *callstats.Row) uint64 {
	if r.PlaintextFallbacks > 0 {
		return 0
	}
	return r.ClusterIPFallbacks
}

// summarizeCalls returns the total count with its destinations, as in "3 calls to shop/cart", or "" if it is zero.
func summarizeCalls(reports []callstats.Report, count func(*callstats.Row) uint64) string {
	calls, services := 0, map[string]bool{}
	for _, report := range reports {
		rows := slices.Clone(report.Rows)
		for _, p := range report.Proxyless {
			row := p.Ends()
			row.ClusterIPFallbacks = p.ClusterIPFallbacks
			rows = append(rows, *row)
		}
		for _, r := range rows {
			if n := count(&r); n > 0 {
				calls += int(n)
				services[cmp.Or(r.Service, r.Callee.String())] = true
			}
		}
	}
	if calls == 0 {
		return ""
	}
	return format.Plural(calls, "call") + " to " + cli.Abbreviate(slices.Sorted(maps.Keys(services)))
}

// warnOfFallbacks returns a warning if the ClusterIP fallback served calls to the subject.
func (s *subject) warnOfFallbacks(reports []callstats.Report) (_ adminapi.Highlight, found bool) {
	calls := summarizeCalls(reports, func(r *callstats.Row) uint64 {
		if !s.isCalled(r) {
			return 0
		}
		return countUnbalanced(r) + r.PlaintextFallbacks
	})
	return adminapi.Highlight{What: "unbalanced", Says: calls + unbalancedText, IsWarning: true, Next: unbalancedAdvice}, calls != ""
}
