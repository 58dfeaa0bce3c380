package refdocs

import (
	"cmp"
	"io/fs"
	"strings"

	"github.com/fingerpost/fingerpost/internal/budget"
)

const limitsPage = "docs/reference/limits.md"

// withLimits returns the limits page with its first table generated from [budget.Limits].
func withLimits(repo fs.FS) (string, error) {
	lines := []string{row("Limit", "For", "Size", "Scales with", "When exceeded"), "|---|---|---|---|---|"}
	for _, l := range budget.Limits {
		size := l.FormatSize(l.Size) + " per " + cmp.Or(l.Per, "namespace")
		if l.Room != "" {
			size += ": " + l.Room
		}
		var scales []string
		if l.FollowsMemory {
			scales = append(scales, "memory")
		}
		if l.IsBudget {
			scales = append(scales, "factor")
		}
		lines = append(lines, row(code(l.Name), l.Subject, size, strings.Join(scales, ", "), l.Effect))
	}
	return withTable(repo, limitsPage, lines)
}
