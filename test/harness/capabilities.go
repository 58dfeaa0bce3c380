package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// agentCapabilities are the capabilities that the Helm chart grants the agent. The eBPF verifier is much stricter
// without CAP_PERFMON, so a program that loads as full root may still be rejected in a cluster.
var agentCapabilities = []uintptr{unix.CAP_BPF, unix.CAP_NET_ADMIN}

// AsAgent calls f with only the agent's capabilities in effect. Goroutines that f starts are not restricted.
func AsAgent[T any](f func() (T, error)) (result T, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var before [2]unix.CapUserData
	if err := unix.Capget(&header, &before[0]); err != nil {
		return result, fmt.Errorf("read capabilities: %w", err)
	}
	restricted := before
	restricted[0].Effective, restricted[1].Effective = 0, 0
	for _, c := range agentCapabilities {
		restricted[c/32].Effective |= before[c/32].Effective & (1 << (c % 32))
	}
	if err := unix.Capset(&header, &restricted[0]); err != nil {
		return result, fmt.Errorf("drop capabilities: %w", err)
	}
	defer func() {
		if err := unix.Capset(&header, &before[0]); err != nil {
			panic(err) // other goroutines would run on the restricted thread
		}
	}()
	return f()
}

// StartAsAgent starts a command that can gain no capabilities other than the agent's, in a network namespace or, if
// network is nil, in the namespace of this process. The channel receives the result of cmd.Wait.
//
// A wrapper that sets up the mounts of a container for the agent is not restricted, because it needs CAP_SYS_ADMIN.
func StartAsAgent(cmd *exec.Cmd, network *Network) (<-chan error, error) {
	started, exited := make(chan error), make(chan error, 1)
	go func() {
		// The bounding set cannot be restored, so the thread exits with this goroutine. It must outlive the
		// process, because its exit sends Pdeathsig.
		runtime.LockOSThread()
		start := func() error {
			if !createsMountNamespace(cmd) {
				if err := restrictBoundingSet(); err != nil {
					return err
				}
			}
			return cmd.Start()
		}
		if network != nil {
			start = network.in(start)
		}
		_, err := restoring(start)
		if started <- err; err == nil {
			exited <- cmd.Wait()
		}
	}()
	return exited, <-started
}

func createsMountNamespace(cmd *exec.Cmd) bool {
	return filepath.Base(cmd.Path) == "unshare" || cmd.SysProcAttr != nil && cmd.SysProcAttr.Unshareflags&unix.CLONE_NEWNS != 0
}

// restrictBoundingSet removes all but the agent's capabilities from the bounding set of this thread.
func restrictBoundingSet() error {
	if os.Geteuid() != 0 {
		return nil // the children of other users have no capabilities
	}
	for c := uintptr(0); ; c++ {
		if slices.Contains(agentCapabilities, c) {
			continue
		}
		switch err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0); {
		case errors.Is(err, unix.EINVAL): // past the kernel's last capability
			return nil
		case err != nil:
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
}
