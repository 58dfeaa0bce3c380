package identity

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// authenticateOnHost identifies a caller in the host's network namespace.
func (a *Authenticator) authenticateOnHost(c syscall.Conn, byNetNS result) Caller {
	var byCgroup result
	if a.cgroup != nil {
		var err error
		if byCgroup, err = a.cgroup.authenticate(c, a.pods); err != nil {
			return unauthenticated(true, "failed to read the socket's cgroup: %v", err)
		}
	}
	switch pod := byCgroup.pod; {
	case byCgroup.ownPod:
		// Commands in the agent's own pod act for the pod that they name.
		caller := unauthenticated(false, "the process belongs to the agent's pod")
		caller.Operator = isRoot(c)
		return caller
	case pod != nil && pod.HostNetwork:
		return Caller{Pod: *pod, Method: Cgroup}
	case pod != nil:
		return unauthenticated(false, "the socket is on the host network, but the process belongs to pod %s, which is not", pod)
	case byCgroup.pending:
		return unauthenticated(true, "%s", byCgroup.reason)
	}

	byPIDFD := result{reason: a.pidfdOff}
	if a.pidfd != nil {
		byPIDFD = a.pidfd.authenticate(c, a.pods)
	}
	caller := combine(byNetNS, byPIDFD)
	switch {
	case byPIDFD.uid != "":
	case a.cgroup != nil:
		caller.Operator = byCgroup.outsidePods && isRoot(c)
	default:
		caller.Operator = IsLocalRoot(c)
	}
	return caller
}

// IsLocalRoot reports whether root opened a connection from this process's PID namespace, as a command in the agent's
// container does. It requires no capabilities.
func IsLocalRoot(c syscall.Conn) bool {
	peer := peerOf(c)
	// The kernel reports the PID of a process in another namespace as 0.
	return peer != nil && peer.Pid != 0 && isRoot(c)
}

// isRoot reports whether a connection was opened by root, or by the user of this process.
func isRoot(c syscall.Conn) bool {
	peer := peerOf(c)
	return peer != nil && (peer.Uid == 0 || int(peer.Uid) == os.Geteuid())
}

// peerOf returns the credentials of the process that opened a connection, or nil if they are unavailable.
func peerOf(c syscall.Conn) *unix.Ucred {
	var peer *unix.Ucred
	err := withDescriptor(c, func(fd int) (err error) {
		peer, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		return err
	})
	if err != nil {
		return nil
	}
	return peer
}
