package ui

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// maxDetails is the number of problems with one code that the page describes.
const maxDetails = 20

// problemGroup has the problems with one code. Keep it in sync with assets/types.d.ts.
type problemGroup struct {
	Code     string             `json:"code"`
	Severity diagnosis.Severity `json:"severity"`
	Headline string             `json:"headline"`
	Details  []string           `json:"details"`
}

// problemsWithoutEdge returns the problems that the page does not draw on an edge, the most serious first.
func problemsWithoutEdge(last *snapshot) []problemGroup {
	all := slices.Concat(callstats.ReportedProblems(last.reports), callstats.DiagnoseCalls(last.reports))
	for _, text := range last.warnings {
		all = append(all, diagnosis.AgentUnreachable.Raise("%s", text))
	}
	groups := []problemGroup{}
	for _, p := range diagnosis.Merge(all) {
		isOfProxyless := len(p.Subjects) > 0 // their edges have no success rate
		if p.Is(diagnosis.CallsFailing, diagnosis.CallsRejected) && !isOfProxyless {
			continue
		}
		if len(groups) == 0 || groups[len(groups)-1].Code != p.Code {
			groups = append(groups, problemGroup{Code: p.Code, Severity: p.Severity, Headline: p.Headline})
		}
		group := &groups[len(groups)-1]
		if len(group.Details) < maxDetails {
			group.Details = append(group.Details, p.Text()+"; "+p.Advice())
		}
	}
	return groups
}
