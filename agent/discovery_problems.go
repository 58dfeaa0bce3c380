//go:build linux

package agent

import (
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// discoveryProblems returns a problem for each revision whose last discovery failed. The next attempt can be hours away,
// so the remedy has the command that starts one.
func (a *Agent) discoveryProblems() (problems []Problem) {
	for _, o := range a.directory.Owners() {
		if o.Knowledge != nodecache.Failed {
			continue
		}
		workload := format.ManagerOf(o.Workload, o.Key, o.Name)
		p := diagnosis.DiscoveryFailed.Raise("discovery failed at its last attempt").Quoting(o.Reason).
			Advising("make sure that the pods listen on their gRPC ports; then wait for the next attempt, or run " +
				shell.Command("fingerpost diagnostics rediscover %s", workload.Namespace+"/"+workload.Name))
		problems = append(problems, p.For(diagnosis.Subject{Namespace: workload.Namespace, Workload: workload.String()}))
	}
	return problems
}
