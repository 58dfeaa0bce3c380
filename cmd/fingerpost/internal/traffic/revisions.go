package traffic

import "github.com/fingerpost/fingerpost/internal/callstats"

// describeRevisions returns a line for each revision in a namespace, or in all if it is empty, that fails clearly more calls
// than the others of its workload.
func describeRevisions(reports []callstats.Report, namespace string) []string {
	var lines []string
	for _, w := range callstats.WorseRevisions(reports) {
		if namespace == "" || w.Workload.Namespace == namespace {
			lines = append(lines, w.String())
		}
	}
	return lines
}
