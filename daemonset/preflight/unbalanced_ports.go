package preflight

import "github.com/fingerpost/fingerpost/internal/callstats"

// addUnbalancedPorts reports the unmarked ports whose gRPC calls are not load-balanced. The findings have no command,
// because marking a port can make calls fail.
func (r *Report) addUnbalancedPorts(statuses []agentStatus) {
	var ports []callstats.UnbalancedPort
	for i := range statuses {
		ports = append(ports, statuses[i].Unbalanced...)
	}
	for _, h := range callstats.DescribeUnbalanced(ports) {
		r.add("unmarked ports", Note, h.Problem, h.Remedy)
	}
}
