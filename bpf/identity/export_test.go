//go:build integration

package identity

// UIDsIn returns the UIDs of pods in the cgroup lines of a process.
var UIDsIn = uidsIn

// AfterCgroups calls f between reading a process's cgroups and checking whether it has exited.
func (a *Authenticator) AfterCgroups(f func(pid int)) {
	read := a.pidfd.readCgroups
	a.pidfd.readCgroups = func(pid int) ([]byte, error) {
		text, err := read(pid)
		f(pid)
		return text, err
	}
}

// Result is the result of one method.
type Result struct {
	Pod     *Pod
	Reason  string
	Host    bool
	Claims  []Pod
	UID     string
	Pending bool
}

// Combine combines the results of both methods.
func Combine(byNetNS, byPIDFD Result) Caller {
	in := func(r Result) result {
		return result{pod: r.Pod, reason: r.Reason, pending: r.Pending, hostNetwork: r.Host, claims: r.Claims, uid: r.UID}
	}
	return combine(in(byNetNS), in(byPIDFD))
}
