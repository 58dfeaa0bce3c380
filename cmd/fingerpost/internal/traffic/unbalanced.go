package traffic

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
)

// maxUnbalancedNotes is the number of unbalanced ports that are described below a table or on the map.
const maxUnbalancedNotes = 5

// describeUnbalancedPorts returns notes about the unmarked ports whose caller or Service matches. Their calls are in no
// table.
func describeUnbalancedPorts(reports []callstats.Report, m *matcher) (notes []string) {
	var ports []callstats.UnbalancedPort
	for _, report := range reports {
		for _, p := range report.Unbalanced {
			namespace, name, _ := strings.Cut(p.Service, "/")
			if m.matches(side{namespace, []string{name, "Service/" + name}}, side{p.Caller.Namespace, workloadNames(p.Caller)}) {
				ports = append(ports, p)
			}
		}
	}
	hints := callstats.DescribeUnbalanced(ports)
	for i, h := range hints {
		if i == maxUnbalancedNotes {
			return append(notes, format.Plural(len(hints)-i, "more unmarked port")+" without load balancing; see fingerpost check")
		}
		notes = append(notes, h.String())
	}
	return notes
}
