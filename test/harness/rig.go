package harness

import (
	"crypto/tls"
	"os/exec"
	"syscall"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// These names are implemented in package rig, which first-tier tests import because it needs no Kubernetes clientset.

// RequireEnv names an environment variable. If it is 1, a missing tool fails the test instead of skipping it.
const RequireEnv = rig.RequireEnv

// EnvoyOptions configures [StartEnvoy]. The zero value is valid.
type EnvoyOptions = rig.EnvoyOptions

// Envoy is a running Envoy. Its methods are safe for concurrent use.
type Envoy = rig.Envoy

// Network is a network namespace with a loopback interface, for a pod or for a host to which pods are wired.
type Network = rig.Network

// Authority is a certificate authority for tests.
type Authority = rig.Authority

// Tool returns the path of a tool. It skips the test under -short. If the tool is missing it skips the test, or
// fails it if [RequireEnv] is 1.
func Tool(t testing.TB, name string) string {
	t.Helper()
	return rig.Tool(t, name)
}

// Program returns the path of a system binary. It skips or fails the test as [Tool] does.
func Program(t testing.TB, name string) string {
	t.Helper()
	return rig.Program(t, name)
}

// StartEnvoy starts Envoy with a YAML or JSON bootstrap and returns when its admin interface responds. Envoy may not
// have xDS resources yet; see [Envoy.WaitReady]. If the bootstrap has no admin interface, one is added on a free
// loopback port. Each Envoy needs its own ports: two Envoys on one port would silently share its connections. Envoy is
// stopped when the test ends.
func StartEnvoy(t testing.TB, bootstrap string, opts EnvoyOptions) *Envoy {
	t.Helper()
	return rig.StartEnvoy(t, bootstrap, opts)
}

// OwnNetwork makes a command run in a new, empty network namespace. A user other than root becomes root in a
// user namespace. Starting the command fails where the system does not allow that.
func OwnNetwork() *syscall.SysProcAttr { return rig.OwnNetwork() }

// NewNetwork creates a network namespace that is removed when the test ends. It skips the test if that is not
// permitted.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	return rig.NewNetwork(t)
}

// CreateNetwork creates a network namespace outside a test. It requires root. The caller must call [Network.Remove].
func CreateNetwork() (*Network, error) { return rig.CreateNetwork() }

// ThisNetwork returns this process's network namespace. A test may modify it only if it is not the host's namespace.
func ThisNetwork(t testing.TB) *Network {
	t.Helper()
	return rig.ThisNetwork(t)
}

// NetworkOf returns the network namespace of a process that the test has started.
func NetworkOf(t testing.TB, pid int) *Network {
	t.Helper()
	return rig.NetworkOf(t, pid)
}

// FreePort returns a free TCP port of 127.0.0.1. No other test in this network namespace gets the port while this
// process runs.
func FreePort(t testing.TB) int {
	t.Helper()
	return rig.FreePort(t)
}

// Pause sends SIGSTOP to a process and waits until all of its threads have stopped, which takes a while on a busy
// machine. The process continues when resume is called or the test ends.
func Pause(t testing.TB, pid int) (resume func()) {
	t.Helper()
	return rig.Pause(t, pid)
}

// NewAuthority returns a certificate authority that is valid for a day.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	return rig.NewAuthority(t)
}

// LoadAuthority returns a certificate authority for a PEM-encoded certificate and ECDSA key.
func LoadAuthority(t testing.TB, certificate, key []byte) *Authority {
	t.Helper()
	return rig.LoadAuthority(t, certificate, key)
}

// WriteKeyPair writes a certificate and its key, and returns the paths.
func WriteKeyPair(t testing.TB, c *tls.Certificate) (certificate, key string) {
	t.Helper()
	return rig.WriteKeyPair(t, c)
}

// ProjectVolume writes a projected volume as the kubelet does: each file is a symlink into a directory that is swapped
// atomically.
func ProjectVolume(t testing.TB, dir string, files map[string][]byte) {
	t.Helper()
	rig.ProjectVolume(t, dir, files)
}

// AsAgent calls f with only the agent's capabilities in effect. Goroutines that f starts are not restricted.
func AsAgent[T any](f func() (T, error)) (result T, err error) { return rig.AsAgent(f) }

// RestrictToAgent changes a command that root starts, so that it runs with only the agent's capabilities. The process
// keeps its PID, because setpriv replaces itself with the command.
func RestrictToAgent(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	rig.RestrictToAgent(t, cmd)
}

// Fingerpost returns the path of the fingerpost binary, which it builds unless [tools.FingerpostEnv] is set.
func Fingerpost(t testing.TB) string {
	t.Helper()
	return rig.Fingerpost(t)
}
