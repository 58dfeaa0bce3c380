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

	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// Capable returns an error naming any capability that this process lacks for loading and attaching cgroup programs:
// CAP_BPF (or CAP_SYS_ADMIN, as before Linux 5.8) and CAP_NET_ADMIN.
func Capable() error {
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return fmt.Errorf("failed to read capabilities: %w", err)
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

// errNotPermitted indicates that the kernel denies BPF despite the required capabilities.
var errNotPermitted = errors.New("BPF is not permitted: the agent runs in a user namespace, or is blocked by a seccomp profile or kernel lockdown")

// Permitted loads a no-op program to check that this process can load programs of the given type. The error is one
// line.
func Permitted(kind ebpf.ProgramType) error {
	if err := Capable(); err != nil {
		return err
	}
	// Before Linux 5.11, maps count toward RLIMIT_MEMLOCK. If the limit cannot be lifted, the load below fails.
	_ = rlimit.RemoveMemlock()
	p, err := newEmptyProgram(kind, ebpf.AttachNone)
	switch {
	case err == nil:
		return p.Close()
	case errors.Is(err, unix.EPERM):
		return errNotPermitted
	}
	return fmt.Errorf("kernel %s does not support program type %s: %w", Kernel(), kind, err)
}

// NotLoaded converts a program load failure into a one-line error. needs is the minimum kernel, such as "Linux 5.9".
func NotLoaded(err error, needs string) error {
	var refused *ebpf.VerifierError
	switch {
	case errors.Is(err, unix.EPERM): // the ebpf library's message wrongly suggests a memory limit
		return cmp.Or(Capable(), errNotPermitted)
	case errors.Is(err, ebpf.ErrNotSupported), errors.Is(err, unix.EINVAL) && (!errors.As(err, &refused) || len(refused.Log) == 0):
		return fmt.Errorf("kernel %s lacks a required feature; use %s or later (%w)", Kernel(), needs, err)
	case errors.As(err, &refused):
		return fmt.Errorf("the eBPF verifier of Linux %s rejected the program: %w", Kernel(), rejection{refused})
	}
	return err
}

// rejection shortens a verifier error to its cause and the verifier's reason.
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

// NotAttached converts a failure to attach a program to the cgroup at dir into a one-line error.
func NotAttached(err error, dir string) error {
	switch {
	case errors.Is(err, unix.EPERM):
		if missing := Capable(); missing != nil {
			return missing
		}
		return fmt.Errorf("failed to attach to cgroup %s: the cgroup or an ancestor has a program without BPF_F_ALLOW_MULTI (see %s)",
			dir, shell.Command("bpftool cgroup show %s", dir))
	case errors.Is(err, unix.E2BIG):
		return fmt.Errorf("failed to attach to cgroup %s: the limit of 64 programs of this type is reached (see %s)",
			dir, shell.Command("bpftool cgroup show %s", dir))
	case errors.Is(err, unix.EBADF):
		return fmt.Errorf("%s is not a cgroup2 directory", dir)
	}
	return fmt.Errorf("failed to attach to cgroup %s: %w", dir, err)
}
