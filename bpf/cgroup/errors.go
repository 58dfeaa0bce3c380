package cgroup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"
)

// Capable returns an error that names the capabilities that this process lacks to load
// programs and to attach them to a cgroup: CAP_BPF (or CAP_SYS_ADMIN, as before
// Linux 5.8) and CAP_NET_ADMIN.
func Capable() error {
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return fmt.Errorf("the capabilities cannot be read: %w", err)
	}
	has := func(c uint) bool { return sets[c/32].Effective&(1<<(c%32)) != 0 }
	var missing []string
	if !has(unix.CAP_BPF) && !has(unix.CAP_SYS_ADMIN) {
		missing = append(missing, "CAP_BPF")
	}
	if !has(unix.CAP_NET_ADMIN) && !has(unix.CAP_SYS_ADMIN) {
		missing = append(missing, "CAP_NET_ADMIN")
	}
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return errors.New(missing[0] + " is missing")
	}
	return errors.New(strings.Join(missing, " and ") + " are missing")
}

// Kernel returns the release of the running kernel, as uname prints it.
func Kernel() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return "unknown"
	}
	return unix.ByteSliceToString(u.Release[:])
}

// errNotPermitted indicates that the capabilities of this process do not suffice.
var errNotPermitted = errors.New("the kernel does not permit BPF here: the agent is in a user namespace of its own, or a seccomp profile or the kernel's lockdown forbids it")

// Permitted returns an error of one line if this process cannot load programs of a type. It
// loads a program that does nothing.
func Permitted(kind ebpf.ProgramType) error {
	if err := Capable(); err != nil {
		return err
	}
	// Before Linux 5.11 maps count as locked memory. If the limit cannot be removed, loading
	// fails.
	_ = rlimit.RemoveMemlock()
	p, err := newEmptyProgram(kind, ebpf.AttachNone)
	switch {
	case err == nil:
		return p.Close()
	case errors.Is(err, unix.EPERM):
		return errNotPermitted
	}
	return fmt.Errorf("the kernel, %s, knows no programs of the type %s: %w", Kernel(), kind, err)
}

// NotLoaded returns an error of one line for programs that could not be loaded. needs is the
// kernel that they need, as "Linux 5.9".
func NotLoaded(err error, needs string) error {
	var refused *ebpf.VerifierError
	switch {
	case errors.Is(err, unix.EPERM): // the text of the ebpf library suspects a memory limit
		return cmp.Or(Capable(), errNotPermitted)
	case errors.Is(err, ebpf.ErrNotSupported), errors.Is(err, unix.EINVAL) && (!errors.As(err, &refused) || len(refused.Log) == 0):
		return fmt.Errorf("the kernel, %s, lacks what is needed; %s has it (%w)", Kernel(), needs, err)
	case errors.As(err, &refused):
		return fmt.Errorf("the eBPF verifier of Linux %s refuses the program: %w", Kernel(), rejection{refused})
	}
	return err
}

// rejection shortens the text of a verifier's error to its cause and the verifier's reason.
type rejection struct{ err *ebpf.VerifierError }

func (r rejection) Unwrap() error { return r.err }

func (r rejection) Error() string {
	// The log ends with the reason and a line of statistics.
	for _, line := range slices.Backward(r.err.Log) {
		if !strings.HasPrefix(line, "processed ") {
			return fmt.Sprintf("%v: %s", r.err.Cause, strings.TrimSpace(line))
		}
	}
	return r.err.Cause.Error()
}

// VerifierLog returns the complete log of the eBPF verifier, or "" if err is not a rejection by the verifier.
func VerifierLog(err error) string {
	if refused, ok := errors.AsType[*ebpf.VerifierError](err); ok {
		return strings.Join(refused.Log, "\n")
	}
	return ""
}

// NotAttached returns an error of one line for a program that could not be attached to the
// cgroup at dir.
func NotAttached(err error, dir string) error {
	switch {
	case errors.Is(err, unix.EPERM):
		if missing := Capable(); missing != nil {
			return missing
		}
		return fmt.Errorf("nothing can be attached to the cgroup %s: a program without BPF_F_ALLOW_MULTI is attached to it or above (bpftool cgroup show %s)", dir, dir)
	case errors.Is(err, unix.E2BIG):
		return fmt.Errorf("nothing can be attached to the cgroup %s: it has 64 programs of this kind, which is all it can (bpftool cgroup show %s)", dir, dir)
	case errors.Is(err, unix.EBADF):
		return fmt.Errorf("%s is not a directory of a cgroup2", dir)
	}
	return fmt.Errorf("nothing can be attached to the cgroup %s: %w", dir, err)
}
