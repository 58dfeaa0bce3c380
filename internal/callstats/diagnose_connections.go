package callstats

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// IsFailing applies [AreFailing] to the last minute's connections.
func (c *ConnectionSum) IsFailing() bool {
	failed := c.AllFailed().Minute
	return AreFailing(failed, c.Opened.Minute+failed)
}

// DiagnoseConnections returns the problems of tunneled and passed-through connections.
func DiagnoseConnections(sums []ConnectionSum) (problems []diagnosis.Problem) {
	for _, c := range sums {
		if c.IsFailing() {
			to := &Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service}
			problems = append(problems, diagnosis.ConnectionsFailing.Raise("connections from %s to port %d of %s failed in the last minute: %s",
				c.Caller, c.Port, to.QualifiedCalleeName(), c.DescribeFailures()))
		}
	}
	return problems
}
