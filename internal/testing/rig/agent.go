package rig

import (
	"os"
	"path/filepath"
	"testing"
)

// Sockets has the paths of an agent's sockets.
type Sockets struct{ ADS, Admin string }

// SocketsIn returns sockets in subdirectories of dir, which the agent creates.
func SocketsIn(dir string) Sockets {
	return Sockets{ADS: filepath.Join(dir, "run", "ads.sock"), Admin: filepath.Join(dir, "admin", "admin.sock")}
}

// TempSockets returns sockets in a directory that is removed when the test ends.
func TempSockets(t testing.TB) Sockets {
	t.Helper()
	// The path of a unix socket is limited to 107 bytes. t.TempDir contains the test's name, and could be longer.
	dir, err := os.MkdirTemp("", "fp-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return SocketsIn(dir)
}

// AgentArgs returns the command line of an agent that has its defaults, except for the sockets and flags.
func (s Sockets) AgentArgs(flags ...string) []string {
	return append([]string{"agent", "--ads-socket", s.ADS, "--admin-socket", s.Admin}, flags...)
}

// TestAgentArgs is like AgentArgs, for an agent of node n1 that has no TCP listeners and no state directory. flags come
// last, and override those settings.
func (s Sockets) TestAgentArgs(flags ...string) []string {
	return append(s.AgentArgs("--node-name", "n1", "--http-address", "", "--peer-address", "", "--state-dir", ""), flags...)
}
