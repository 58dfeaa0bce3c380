package diagnosis

import (
	"cmp"
	"slices"
	"strings"
)

// Merge combines the problems that differ only in their subjects and nodes, and sorts them: the most serious first, and
// causes before their effects.
func Merge(problems []Problem) []Problem {
	type key struct{ code, detail, quote, remedy, command, service string }
	var merged []Problem
	index := map[key]int{}
	for _, p := range problems {
		k := key{p.Code, p.Detail, p.Quote, p.Remedy, p.Command, p.Service}
		i, isKnown := index[k]
		if !isKnown {
			i = len(merged)
			index[k] = i
			merged = append(merged, p)
			merged[i].Subjects = nil
			merged[i].Nodes = nil
		}
		merged[i].Subjects = append(merged[i].Subjects, p.Subjects...)
		merged[i].Nodes = append(merged[i].Nodes, p.Nodes...)
	}
	for i := range merged {
		p := &merged[i]
		slices.SortFunc(p.Subjects, Subject.compare)
		slices.Sort(p.Nodes)
		p.Subjects = slices.Compact(p.Subjects)
		p.Nodes = slices.Compact(p.Nodes)
	}
	slices.SortFunc(merged, func(p, q Problem) int {
		return cmp.Or(
			cmp.Compare(p.Severity.rank(), q.Severity.rank()),
			cmp.Compare(position(p.Code), position(q.Code)),
			cmp.Compare(p.Detail, q.Detail),
			cmp.Compare(p.Quote, q.Quote),
			cmp.Compare(p.Remedy, q.Remedy))
	})
	return merged
}

// Filter returns the problems that satisfy keep.
func Filter(problems []Problem, keep func(Problem) bool) []Problem {
	var kept []Problem
	for _, p := range problems {
		if keep(p) {
			kept = append(kept, p)
		}
	}
	return kept
}

// OnNode returns the problems of one node's agent. The local agent has no node name.
func OnNode(node string, problems []Problem) []Problem {
	problems = slices.Clone(problems)
	if node != "" {
		for i := range problems {
			problems[i].Nodes = []string{node}
		}
	}
	return problems
}

// Restrict returns what the users of one namespace may see: the problems of its pods, and those of the connections to
// its Services. It hides the subjects in other namespaces, and the quotes.
func Restrict(problems []Problem, namespace string) []Problem {
	var kept []Problem
	for _, p := range problems {
		isOwnService := strings.HasPrefix(p.Service, namespace+"/")
		var visible []Subject
		for _, s := range p.Subjects {
			if s.Namespace == namespace {
				visible = append(visible, s)
			} else if isOwnService {
				visible = append(visible, Subject{})
			}
		}
		if len(visible) == 0 {
			continue
		}
		p = p.For(visible...).Quoting("")
		if p.Service != "" && !isOwnService {
			p = p.Generic()
		}
		kept = append(kept, p)
	}
	return Merge(kept)
}

// Generic returns the problem with its kind's remedy, because a specific remedy can describe the Service's pods.
func (p Problem) Generic() Problem {
	p.Remedy = cmp.Or(p.Kind().Remedy, "see docs/"+p.Docs)
	p.Command = ""
	return p
}
