//go:build linux

package agent

// canLease reports whether the agent may renew the sidecars' leases, because it can resolve any redirect address to
// current endpoints. If not, it also returns the channel to wait for.
func (a *Agent) canLease() (bool, <-chan struct{}) {
	switch {
	case !a.stages.Ready().IsReached():
		return false, a.stages.Ready()
	case !a.stages.CaughtUp().IsReached():
		return false, a.stages.CaughtUp()
	case a.redirection == nil:
		return true, nil
	}
	return a.redirection.KnowsNumbers()
}
