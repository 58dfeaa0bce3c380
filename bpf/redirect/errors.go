package redirect

import (
	"errors"
	"fmt"
)

// Reason names, in messages and metrics, why connections cannot be redirected on a node.
type Reason string

// The reasons.
const (
	// NoCgroup2: the host has no cgroup v2, or the directory is not on it.
	NoCgroup2 Reason = "no-cgroup2"
	// AttachPoint: the cgroup of pods was not found.
	AttachPoint Reason = "attach-point"
	// NoBPFFS: the directory for pins is not on a bpf file system.
	NoBPFFS Reason = "no-bpffs"
	// ReadOnlyBPFFS: nothing can be pinned on the bpf file system.
	ReadOnlyBPFFS Reason = "read-only-bpffs"
	// Capability: this process lacks a capability.
	Capability Reason = "missing-capability"
	// Exclusive: another program was attached to the cgroup, or to one above it, without
	// BPF_F_ALLOW_MULTI.
	Exclusive Reason = "exclusive-program"
	// Garbage: the path of a pin has something else.
	Garbage Reason = "garbage-pin"
	// Denied: a security module such as SELinux, or a file mode, denies access to the pins.
	Denied Reason = "pins-denied"
	// Kernel: the kernel does not accept the programs or their maps.
	Kernel Reason = "kernel"
	// Busy: another process uses the same pins.
	Busy Reason = "busy"
)

// Unavailable is why connections cannot be redirected.
type Unavailable struct {
	Reason Reason
	Err    error
}

func (u *Unavailable) Error() string { return fmt.Sprintf("%s: %v", u.Reason, u.Err) }

func (u *Unavailable) Unwrap() error { return u.Err }

// ErrHost indicates the network namespace of the host: to redirect its connections would
// redirect those of every process with host networking.
var ErrHost = errors.New("the network namespace is the host's")

func unavailable(r Reason, format string, args ...any) error {
	return &Unavailable{Reason: r, Err: fmt.Errorf(format, args...)}
}

// ReasonOf returns the reason of an [Unavailable] in the error's chain, or "" if there is none.
func ReasonOf(err error) Reason {
	if u, ok := errors.AsType[*Unavailable](err); ok {
		return u.Reason
	}
	return ""
}
