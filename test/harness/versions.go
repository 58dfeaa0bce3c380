package harness

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
	"github.com/fingerpost/fingerpost/tools"
)

// StartReplica starts another API server with the same etcd, credentials and flags, as in a highly available control
// plane. tool is its binary, such as "kube-apiserver", and args are additional flags. It is stopped when the test ends.
func (s *APIServer) StartReplica(t testing.TB, tool string, args ...string) *APIServer {
	t.Helper()
	port := strconv.Itoa(FreePort(t))
	dir := t.TempDir()
	replica := &APIServer{
		Config:     rest.CopyConfig(s.Config),
		Kubeconfig: filepath.Join(dir, "kubeconfig"),
		dir:        dir,
		bin:        Tool(t, tool),
		args:       slices.Concat(s.args, []string{"--secure-port=" + port}, args),
		etcdURL:    s.etcdURL,
		token:      s.token,
		etcd:       s.etcd,
	}
	replica.Config.Host = "https://" + net.JoinHostPort("127.0.0.1", port)
	t.Cleanup(func() {
		if replica.api != nil {
			replica.Stop()
		}
		CloseIdleConnections(replica.Config)
	})
	if err := replica.startAPI(); err != nil {
		t.Fatal(err)
	}
	return replica
}

// Upgrade is like [APIServer.Restart], with another binary and additional flags.
func (s *APIServer) Upgrade(t testing.TB, tool string, args ...string) {
	t.Helper()
	s.bin = Tool(t, tool)
	s.args = append(s.args, args...)
	s.Restart(t)
}

// HelmWithoutHooks is a prefix for shell scripts that makes Helm skip hooks, whose pods never finish without a kubelet.
const HelmWithoutHooks = `helm() { case $1 in upgrade | uninstall) set -- "$@" --no-hooks ;; esac; command helm "$@"; }` + "\n"

// KernelAtLeast reports whether the running kernel has the given version or a later one.
func KernelAtLeast(major, minor int) bool {
	var hasMajor, hasMinor int
	_, _ = fmt.Sscanf(cgroup.Kernel(), "%d.%d", &hasMajor, &hasMinor)
	return hasMajor > major || hasMajor == major && hasMinor >= minor
}

// Release returns the path of a fingerpost binary built from a commit of this repository. The binary is built once and
// kept in the tools cache. The test is skipped under -short, and fails if the clone lacks the commit.
func Release(t testing.TB, commit string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: skipping a test that builds a release")
	}
	path, err := tools.Release(t.Context(), commit)
	if err != nil {
		t.Fatal(err)
	}
	return path
}
