package traffic

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// selectProblems returns the agents' problems that concern the matching workloads or Services, and the agents' own
// failures, which can affect any call.
func selectProblems(reports []callstats.Report, namespace string, args []string) []diagnosis.Problem {
	m := newMatcher(namespace, args)
	return diagnosis.Filter(callstats.ReportedProblems(reports), func(p diagnosis.Problem) bool {
		if p.Scope == diagnosis.OfAgent && len(p.Subjects) == 0 {
			return true
		}
		return m.matches(sidesOf(p)...)
	})
}

func sidesOf(p diagnosis.Problem) (sides []side) {
	for _, s := range p.Subjects {
		names := append(workloadNames(callstats.Party{Workload: s.Workload}), s.Pod)
		sides = append(sides, side{s.Namespace, slices.DeleteFunc(names, func(name string) bool { return name == "" })})
	}
	if namespace, name, hasService := strings.Cut(p.Service, "/"); hasService {
		sides = append(sides, side{namespace, []string{name, "Service/" + name}})
	}
	return sides
}
