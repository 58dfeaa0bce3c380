package callstats

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// IsFailing reports whether an agent has found that the connections keep failing, or else applies [AreFailing] to those
// that sidecars have counted in the last minute.
func (c *ConnectionSum) IsFailing() bool {
	if c.Diagnosed {
		return true
	}
	var failed uint64
	for _, reason := range []string{ConnectionDenied, ConnectionRefused, ConnectionNoEndpoint, ConnectionUnreachable} {
		failed += c.Failed[reason].Minute
	}
	return AreFailing(failed, c.Opened.Minute+failed)
}

// DiagnoseConnections returns the problems of tunneled and passed-through connections that no agent has raised.
func DiagnoseConnections(sums []ConnectionSum) (problems []diagnosis.Problem) {
	for _, c := range sums {
		if c.IsFailing() && !c.Diagnosed {
			to := &Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service}
			problems = append(problems, diagnosis.ConnectionsFailing.Raise("connections from %s to port %d of %s failed in the last minute: %s",
				c.Caller, c.Port, to.QualifiedCalleeName(), c.DescribeFailures()))
		}
	}
	return problems
}
