// Package identity finds out which pod is at the other end of a unix socket's accepted
// connection. It relies on what the kernel says, never on what the caller says. There are three
// methods:
//
//	cgroup  accepted socket ─▶ its cgroup ─▶ the pod's UID
//	        (eBPF)
//
//	netns   accepted socket ─▶ network namespace ─▶ its addresses ─▶ the host's route to each ─▶ the link of the route
//	        (SIOCGSKNS)        (nsid)                                                            leads to the namespace
//
//	pidfd   accepted socket ─▶ process ─▶ its cgroup ─▶ the pod's UID
//	        (SO_PEERPIDFD)
//
// # By cgroup
//
// The kernel creates the socket that accept returns during the caller's connect, so the socket
// belongs to the caller's cgroup. An eBPF program reads that cgroup, and the name of an ancestor
// has the pod's UID, with both the systemd and the cgroupfs driver. The caller's network namespace
// must also have the pod's IP address. No route is consulted, so the method works with any network
// plugin. Nothing is attached or recorded in advance: it does not matter when the caller started,
// nor which other processes create sockets in its namespace.
//
// The method requires Linux 5.15, CAP_BPF, CAP_NET_ADMIN and the host's cgroup2 hierarchy. If it
// finds a pod's UID, it decides. The other methods apply to the remaining callers: static pods,
// the host's network namespace, and all callers where this method is unavailable.
//
// # By network namespace
//
// The socket that accept returns belongs to the network namespace in which the caller created
// its own. Any process can create a namespace and set any address in it. So an address counts
// only if the host would send packets for it to this namespace: the host's route to the address
// leaves by a link whose other end is in the namespace, or by a bridge, and the other end of the
// bridge port behind which the host finds the address is in the namespace. The method needs
// CAP_NET_ADMIN in the host's network namespace. It needs neither /proc nor the host's PID
// namespace.
//
// The method cannot tell pods with host networking from one another. Nor does it work where the
// host's route does not lead to a link of the pod (Cilium without endpoint routes, ipvlan,
// macvlan).
//
// # By process
//
// The kernel identifies the process that connected by a pidfd, which never refers to another
// process, and the cgroup of the process names the pod. The method needs Linux 6.5, and a PID
// namespace that contains the process: the host's (hostPID).
//
// # Combining netns and pidfd
//
// If both methods find a pod, they must find the same. If only the second finds one, that pod
// counts, unless the network namespace has the address of another pod.
//
// The result is as fresh as [Pods]: if a new pod gets the address of an old one, the new pod is
// found only after Pods knows it.
package identity

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
)

// Pod is a pod of this node.
type Pod struct {
	Namespace, Name, UID string
	// HostNetwork is set if the pod uses the host's network namespace.
	HostNetwork bool
}

// String is "namespace/name".
func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Pods knows the pods of this node. Its methods must be safe for concurrent use
// and return at once.
type Pods interface {
	// At returns the pods with the address, without those that use the host's network
	// namespace. It returns several if it is not known which of them still runs.
	At(netip.Addr) []Pod
	// WithUID returns the pod of a UID, false if there is none.
	WithUID(string) (Pod, bool)
}

// Method is how a caller was authenticated.
type Method string

// The methods. If several find the pod and NetNS is one of them, the Method is NetNS.
const (
	None   Method = "none"
	NetNS  Method = "netns"
	PIDFD  Method = "pidfd"
	Cgroup Method = "cgroup"
)

// Caller is the result for one connection.
type Caller struct {
	// Pod is the caller's pod, unless Method is None.
	Pod    Pod
	Method Method
	// Reason says why the caller is not authenticated; empty if it is.
	Reason string
	// Pending is set if the caller is not authenticated because Pods does not know the
	// pod: it may soon.
	Pending bool
}

// Authenticator finds out the pods of callers. It is safe for concurrent use, keeps no
// descriptor of a caller and starts neither process nor goroutine.
type Authenticator struct {
	// Set by Open, read-only. Each method is nil if it is off.
	pods                          Pods
	netns                         *netns
	pidfd                         *pidfd
	cgroup                        *socketCgroup
	netnsOff, pidfdOff, cgroupOff string // reasons
}

// Options configures an [Authenticator].
type Options struct {
	// Pods must not be nil.
	Pods Pods
	// UseCgroups enables the method [Cgroup], which loads an eBPF program.
	UseCgroups bool
	// PodsCgroup is the directory of the cgroup v2 that contains all pods. If it is empty, the
	// kubelet's is searched for.
	PodsCgroup string
}

// Open returns an authenticator for connections to this process, which should run in
// the host's network namespace. It returns an error that names the reasons if
// no method works here.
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

// Close closes the authenticator.
func (a *Authenticator) Close() {
	if a.netns != nil {
		a.netns.close()
	}
	if a.cgroup != nil {
		a.cgroup.close()
	}
}

// Complete reports whether pods are identified with any network plugin: netns works, and so
// does cgroup or pidfd.
func (a *Authenticator) Complete() bool {
	return a.netns != nil && (a.cgroup != nil || a.pidfd != nil)
}

// Methods says in one line which methods work, and why the others do not.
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

// Authenticate returns the caller at the other end of an accepted connection of a unix
// socket. It takes less than a millisecond, and can be called again as long as the connection
// is open. The first call must precede the first read from the connection.
func (a *Authenticator) Authenticate(c syscall.Conn) Caller {
	byNetNS, byPIDFD := result{reason: a.netnsOff}, result{reason: a.pidfdOff}
	if a.netns != nil {
		byNetNS = a.netns.authenticate(c, a.pods)
	}
	cgroupReason := a.cgroupOff
	// Commands in the agent's own pod use the host's network, and act for the pod that they name.
	if a.cgroup != nil && !byNetNS.hostNetwork {
		byCgroup, err := a.cgroup.authenticate(c, a.pods)
		switch {
		case err != nil:
			return unauthenticated(true, "cannot read the cgroup of the socket: %v", err)
		case byCgroup.uid != "":
			return confirm(byNetNS, byCgroup)
		}
		cgroupReason = byCgroup.reason
	}
	if a.pidfd != nil {
		byPIDFD = a.pidfd.authenticate(c, a.pods)
	}
	caller := combine(byNetNS, byPIDFD)
	if caller.Method == None && cgroupReason != "" && !byNetNS.hostNetwork {
		caller.Reason += "; cgroup: " + cgroupReason
	}
	return caller
}

// result is what one method finds.
type result struct {
	pod     *Pod   // nil: none was found
	reason  string // why not
	pending bool

	// Of netns only.
	hostNetwork bool  // the caller uses the host's network namespace
	claims      []Pod // pods whose addresses are set in the namespace, and to which the host has no route there
	// Of cgroup and pidfd only: the UID that the cgroup names, even if no such pod is known.
	uid string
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
		return unauthenticated(false, "the network namespace is of pod %s, the process of pod %s", pod, other)
	case pod != nil && other == nil && byPIDFD.uid != "":
		// The address belonged to another pod before, or belongs to a later pod of that name.
		return unauthenticated(true, "the network namespace is of pod %s (UID %s), the process of one with UID %s, which is not known here", pod, pod.UID, byPIDFD.uid)
	case pod != nil:
		return Caller{Pod: *pod, Method: NetNS}
	case other == nil:
		return unauthenticated(byNetNS.pending || byPIDFD.pending, "%s", joinReasons(byNetNS.reason, byPIDFD.reason))
	case byNetNS.hostNetwork && !other.HostNetwork:
		return unauthenticated(false, "the socket is of the host's network, the process of pod %s, which has its own", other)
	case len(byNetNS.claims) > 0 && !slices.ContainsFunc(byNetNS.claims, func(p Pod) bool { return p.UID == other.UID }):
		return unauthenticated(false, "the process is of pod %s, and its network namespace claims the address of pod %s", other, byNetNS.claims[0])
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

// withDescriptor calls f with the connection's descriptor.
func withDescriptor(c syscall.Conn, f func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	return errors.Join(raw.Control(func(fd uintptr) { inner = f(int(fd)) }), inner)
}
