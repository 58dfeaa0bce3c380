package rig

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// agentCapabilities are the capabilities that the Helm chart grants the agent. The eBPF verifier is much stricter
// without CAP_PERFMON, so a program that loads as full root may still be rejected in a cluster.
var agentCapabilities = []uintptr{unix.CAP_BPF, unix.CAP_NET_ADMIN}

// HasAgentCapabilities reports whether this process has the agent's capabilities. Root in an ordinary container does not.
func HasAgentCapabilities() bool {
	var has [2]unix.CapUserData
	return unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &has[0]) == nil &&
		!slices.ContainsFunc(agentCapabilities, func(c uintptr) bool { return has[c/32].Effective&(1<<(c%32)) == 0 })
}

// InUserNamespace reports whether this process is in a user namespace, whose capabilities do not permit eBPF.
func InUserNamespace() bool {
	ids, err := os.ReadFile("/proc/self/uid_map")
	return err == nil && !slices.Equal(strings.Fields(string(ids)), []string{"0", "0", "4294967295"})
}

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

// RestrictToAgent changes a command that root starts, so that it runs with only the agent's capabilities. The process
// keeps its PID, because setpriv replaces itself with the command.
func RestrictToAgent(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	if !HasAgentCapabilities() || cmd.SysProcAttr != nil && cmd.SysProcAttr.Credential != nil {
		return // the command cannot load eBPF programs in any case
	}
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		Missing(t, "setpriv is missing (install util-linux)", err)
	}
	cmd.Path, cmd.Args = setpriv, append([]string{setpriv, "--bounding-set=-all,+bpf,+net_admin", cmd.Path}, cmd.Args[1:]...)
}
