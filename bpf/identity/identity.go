// Package identity identifies the pod at the other end of an accepted Unix socket connection. It trusts only the
// kernel, never the caller. There are three methods:
//
//	cgroup  accepted socket ─▶ its cgroup ─▶ the pod's UID
//	        (eBPF)
//
//	netns   accepted socket ─▶ network namespace ─▶ its addresses ─▶ the host's route to each ─▶ the route's link
//	        (SIOCGSKNS)        (nsid)                                                            leads to the namespace
//
//	pidfd   accepted socket ─▶ process ─▶ its cgroup ─▶ the pod's UID
//	        (SO_PEERPIDFD)
//
// # By cgroup
//
// The kernel creates the accepted socket during the caller's connect, so the socket belongs to the caller's cgroup. An
// eBPF program reads that cgroup. With both the systemd and the cgroupfs driver, an ancestor's name contains the pod's
// UID. The caller's network namespace must also have the pod's IP address. No route is consulted, so the method works
// with any network plugin. Nothing is attached or recorded in advance, so it does not matter when the caller started or
// which other processes create sockets in its namespace.
//
// The method requires Linux 5.15, CAP_BPF, CAP_NET_ADMIN and the host's cgroup2 hierarchy. If it finds a pod UID, its
// result is final. The other methods handle the remaining callers: static pods, processes outside of pods, and all
// callers on nodes where this method is unavailable. A host-network pod has no address of its own, so its cgroup suffices.
//
// # By network namespace
//
// The accepted socket belongs to the network namespace in which the caller created its socket. Any process can create a
// namespace and assign any address in it, so an address is trusted only if the host would deliver packets for it to
// that namespace. Either the host's route uses a link whose peer is in the namespace, or it uses a bridge and the peer
// of the bridge port for that address is in the namespace. The method requires CAP_NET_ADMIN in the host network
// namespace, but neither /proc nor the host PID namespace.
//
// It cannot distinguish between host-network pods, and it does not work where the host's route does not lead to a pod's
// link (Cilium without endpoint routes, ipvlan, macvlan).
//
// # By process
//
// The kernel returns a pidfd for the connecting process, which is safe against PID reuse, and the process's cgroup
// names the pod. The method requires Linux 6.5 and the host PID namespace (hostPID).
//
// # Combining netns and pidfd
//
// If both methods find a pod, they must agree. If only pidfd finds a pod, that pod is accepted unless the network
// namespace has another pod's address.
//
// # Operators
//
// Root in the host's network namespace is an operator if it runs outside of every pod, or in the agent's own pod. Without
// the cgroup method, it must share the agent's PID namespace, because it could otherwise be any host-network pod.
//
// Results are only as fresh as [Pods]: a new pod that reuses an address is identified once Pods knows about it.
package identity

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Pod identifies a pod on this node.
type Pod struct {
	Namespace, Name, UID string
	// HostNetwork is set if the pod uses the host's network namespace.
	HostNetwork bool
}

// String returns "namespace/name".
func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Pods looks up the pods on this node. Its methods must be safe for concurrent use and must not block.
type Pods interface {
	// At returns the pods with the address, excluding host-network pods. It returns several if it is unknown which one
	// is still running.
	At(netip.Addr) []Pod
	// WithUID returns the pod with the given UID, and whether it exists.
	WithUID(string) (Pod, bool)
}

// Method is how a caller was authenticated.
type Method string

// Authentication methods. If several identify the pod and NetNS is among them, NetNS is reported.
const (
	None   Method = "none"
	NetNS  Method = "netns"
	PIDFD  Method = "pidfd"
	Cgroup Method = "cgroup"
)

// Caller is the result of authenticating a connection.
type Caller struct {
	// Pod is the caller's pod, unless Method is None.
	Pod    Pod
	Method Method
	// Reason explains why authentication failed. It is empty on success.
	Reason string
	// Pending is set if authentication failed because Pods does not know the pod yet. A retry may succeed.
	Pending bool
	// ProcessOf is the pod of a pending caller's cgroup, if only its network namespace could not be confirmed.
	ProcessOf *Pod
	// HostNetwork is set if the caller uses the host's network namespace.
	HostNetwork bool
	// Operator is set for an unauthenticated caller that already controls the node or the agent.
	Operator bool
}

// Authenticator identifies the pods of callers. It is safe for concurrent use, retains no caller file descriptors, and
// starts no processes or goroutines.
type Authenticator struct {
	// Set by Open, read-only. Each method is nil if it is off.
	pods                          Pods
	netns                         *netns
	pidfd                         *pidfd
	cgroup                        *socketCgroup
	netnsOff, pidfdOff, cgroupOff string // why each method is off
}

// Options configures an [Authenticator].
type Options struct {
	// Pods must not be nil.
	Pods Pods
	// UseCgroups enables the [Cgroup] method, which loads an eBPF program.
	UseCgroups bool
	// PodsCgroup is the cgroup v2 directory that contains all pods. If empty, it is auto-detected.
	PodsCgroup string
}

// Open returns an authenticator for connections to this process, which should run in the host network namespace. If no
// method is available, the error lists the reasons.
func Open(o Options) (*Authenticator, error) {
	a := &Authenticator{pods: o.Pods}
	var err error
	if a.netns, err = openNetNS(); err != nil {
		a.netnsOff = err.Error()
	}
	if a.pidfd, err = openPIDFD(); err != nil {
		a.pidfdOff = err.Error()
	}
	if a.netns == nil && a.pidfd == nil {
		return nil, fmt.Errorf("netns: %s; pidfd: %s", a.netnsOff, a.pidfdOff)
	}
	if o.UseCgroups && a.netns != nil {
		if a.cgroup, err = openSocketCgroup(o.PodsCgroup); err != nil {
			a.cgroupOff = err.Error()
		}
	}
	return a, nil
}

// Close releases the authenticator's kernel resources.
func (a *Authenticator) Close() {
	if a.netns != nil {
		a.netns.close()
	}
	if a.cgroup != nil {
		a.cgroup.close()
	}
}

// Complete reports whether pods can be identified with any network plugin, which requires netns plus either cgroup or
// pidfd.
func (a *Authenticator) Complete() bool {
	return a.netns != nil && (a.cgroup != nil || a.pidfd != nil)
}

// Methods returns a one-line summary of the available methods, and why the others are off.
func (a *Authenticator) Methods() string {
	var on, off []string
	add := func(m Method, works bool, reason string) {
		if works {
			on = append(on, string(m))
		} else if reason != "" {
			off = append(off, fmt.Sprintf("%s is off: %s", m, reason))
		}
	}
	add(Cgroup, a.cgroup != nil, a.cgroupOff)
	add(NetNS, a.netns != nil, a.netnsOff)
	add(PIDFD, a.pidfd != nil, a.pidfdOff)
	return strings.Join(slices.Insert(off, 0, strings.Join(on, ", ")), "; ")
}

// Authenticate identifies the caller of an accepted Unix socket connection. It takes less than a millisecond and can be
// repeated while the connection is open. The first call must precede the first read from the connection.
func (a *Authenticator) Authenticate(c syscall.Conn) Caller {
	byNetNS, byPIDFD := result{reason: a.netnsOff}, result{reason: a.pidfdOff}
	if a.netns != nil {
		byNetNS = a.netns.authenticate(c, a.pods)
	}
	if byNetNS.hostNetwork {
		caller := a.authenticateOnHost(c, byNetNS)
		caller.HostNetwork = true
		return caller
	}
	cgroupReason := a.cgroupOff
	if a.cgroup != nil {
		byCgroup, err := a.cgroup.authenticate(c, a.pods)
		switch {
		case err != nil:
			return unauthenticated(true, "failed to read the socket's cgroup: %v", err)
		case byCgroup.uid != "":
			return confirm(byNetNS, byCgroup)
		}
		cgroupReason = byCgroup.reason
	}
	if a.pidfd != nil {
		byPIDFD = a.pidfd.authenticate(c, a.pods)
	}
	caller := combine(byNetNS, byPIDFD)
	if caller.Method == None && cgroupReason != "" {
		caller.Reason += "; cgroup: " + cgroupReason
	}
	return caller
}

// result is the outcome of one method.
type result struct {
	pod     *Pod   // nil if no pod was found
	reason  string // why pod is nil
	pending bool

	// Set by netns only.
	hostNetwork bool  // the caller uses the host's network namespace
	claims      []Pod // pods whose addresses the namespace has, but the host does not route there
	// Set by cgroup and pidfd only: the UID in the cgroup's name, even if that pod is unknown.
	uid string
	// Set by cgroup only: the caller's cgroup belongs to no pod, or to the agent's own pod.
	outsidePods, ownPod bool
}

func notFound(format string, args ...any) result { return result{reason: fmt.Sprintf(format, args...)} }

func unauthenticated(pending bool, format string, args ...any) Caller {
	return Caller{Method: None, Reason: fmt.Sprintf(format, args...), Pending: pending}
}

// combine returns the caller that netns and pidfd agree on.
func combine(byNetNS, byPIDFD result) Caller {
	pod, other := byNetNS.pod, byPIDFD.pod
	switch {
	case pod != nil && other != nil && pod.UID != other.UID:
		return unauthenticated(false, "the network namespace belongs to pod %s, but the process belongs to pod %s", pod, other)
	case pod != nil && other == nil && byPIDFD.uid != "":
		// The address was reused, or now belongs to a newer pod with the same name.
		return unauthenticated(true, "the network namespace belongs to pod %s (UID %s), but the process belongs to an unknown pod with UID %s", pod, pod.UID, byPIDFD.uid)
	case pod != nil:
		return Caller{Pod: *pod, Method: NetNS}
	case other == nil:
		return unauthenticated(byNetNS.pending || byPIDFD.pending, "%s", joinReasons(byNetNS.reason, byPIDFD.reason))
	case byNetNS.hostNetwork && !other.HostNetwork:
		return unauthenticated(false, "the socket is on the host network, but the process belongs to pod %s, which is not", other)
	case len(byNetNS.claims) > 0 && !slices.ContainsFunc(byNetNS.claims, func(p Pod) bool { return p.UID == other.UID }):
		return unauthenticated(false, "the process belongs to pod %s, but its network namespace claims the address of pod %s", other, byNetNS.claims[0])
	}
	return Caller{Pod: *other, Method: PIDFD}
}

func joinReasons(netns, pidfd string) string {
	var all []string
	if netns != "" {
		all = append(all, "netns: "+netns)
	}
	if pidfd != "" {
		all = append(all, "pidfd: "+pidfd)
	}
	return strings.Join(all, "; ")
}

// withDescriptor calls f with the connection's file descriptor.
func withDescriptor(c syscall.Conn, f func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	return errors.Join(raw.Control(func(fd uintptr) { inner = f(int(fd)) }), inner)
}

// Origin is the network namespace and the user of the process that opened a connection.
type Origin struct {
	// Network is the network namespace cookie, as also seen by eBPF programs (SO_NETNS_COOKIE, Linux 5.14). It is never
	// zero and never reused.
	Network uint64
	// User is the process's UID, as seen from this process's user namespace (SO_PEERCRED, unix(7)).
	User uint32
}

// OriginOf returns the origin of an accepted Unix socket connection. It requires no capabilities.
func OriginOf(c syscall.Conn) (Origin, error) {
	var o Origin
	err := withDescriptor(c, func(fd int) (err error) {
		if o.Network, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE); err != nil {
			return err
		}
		cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		if err == nil {
			o.User = cred.Uid
		}
		return err
	})
	if err != nil {
		return Origin{}, fmt.Errorf("failed to get the connection's origin: %w", err)
	}
	return o, nil
}
