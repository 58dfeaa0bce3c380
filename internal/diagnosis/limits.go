package diagnosis

import (
	"cmp"
	"path"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// maxRefusedObjects is the number of objects that one problem names.
const maxRefusedObjects = 100

// OfLimits returns one problem for the refusals of each limit and namespace.
func OfLimits(r budget.Report) (problems []Problem) {
	refusals := slices.Clone(r.Refusals)
	slices.SortFunc(refusals, func(a, b budget.Refusal) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Limit.Name, b.Limit.Name),
			cmp.Compare(a.Size, b.Size), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	var last budget.Refusal
	for _, f := range slices.Compact(refusals) {
		if f.Limit != last.Limit || f.Namespace != last.Namespace || f.Size != last.Size {
			p := LimitExceeded.Raise("%s: %s", f.Limit.Effect, f.Limit.Cause(f.Namespace, f.Size))
			problems = append(problems, p.Advising(f.Limit.Advice()))
		}
		last = f
		if p := &problems[len(problems)-1]; len(p.Subjects) < maxRefusedObjects {
			p.Subjects = append(p.Subjects, Subject{Namespace: f.Namespace, Workload: path.Join(f.Kind, f.Name)})
		}
	}
	return problems
}
