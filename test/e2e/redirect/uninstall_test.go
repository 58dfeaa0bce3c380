//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func uninstallArgs(n *testbed.RedirectNode) []string {
	return []string{"uninstall", "node", "--ads-socket", n.ADSSocket, "--admin-socket", n.AdminSocket, "--state-dir", "", "--redirect-dir", n.PinDir}
}

// uninstall runs "fingerpost uninstall node" on the node.
func uninstall(n *testbed.RedirectNode) (stdout, stderr string, code int) {
	n.T.Helper()
	return testbed.RunCommand(n.T, uninstallArgs(n)...)
}

// uninstallUnshared runs "fingerpost uninstall node" in the new namespaces that the flags of unshare select.
func uninstallUnshared(n *testbed.RedirectNode, flags ...string) {
	n.T.Helper()
	args := slices.Concat(flags, []string{testbed.Program}, uninstallArgs(n))
	if out, err := exec.CommandContext(n.T.Context(), rig.Program(n.T, "unshare"), args...).CombinedOutput(); err != nil {
		n.T.Fatalf("%v: %s", err, out)
	}
}

// "fingerpost uninstall node" refuses to run while an agent does. After that it removes all pins and
// BPF programs. New connections are not redirected then, and open streams continue.
func TestUninstallRemovesRedirection(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	stream, err := demo.Chat(t.Context(), one.Dial("10.96.0.11:80", "users-canary.prod.svc:80"), "shop.Users")
	if err != nil {
		t.Fatal(err)
	}
	testbed.CheckStreamStays(t, stream, "canary-1-a")
	if out, errs, code := uninstall(n); code != 1 || out != "" || !strings.Contains(errs, "another agent") {
		t.Errorf("while an agent runs: exit %d, %s%s", code, out, errs)
	}
	testbed.CheckStreamStays(t, stream, "canary-1-a")
	if got, err := CallOnNewConnections(one, "10.96.0.10:80", "shop.Users"); err != nil || got != "users-1-a users-1-b" {
		t.Errorf("calls are answered by %q, %v", got, err)
	}
	a.Stop()
	if out, errs, code := uninstall(n); code != 0 || errs != "" || !strings.Contains(out, filepath.Join(n.PinDir, "connect4")+"\n") {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
	if _, err := os.Stat(n.PinDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the pins still exist: %v", err)
	}
	for _, at := range []ebpf.AttachType{ebpf.AttachCGroupInet4Connect, ebpf.AttachCGroupInet6Connect, ebpf.AttachCgroupInet4GetPeername, ebpf.AttachCgroupInet6GetPeername} {
		if programs := rig.AttachedPrograms(t, n.PodsCgroup, at); len(programs) != 0 {
			t.Errorf("%s: %+v", at, programs)
		}
	}
	testbed.CheckStreamStays(t, stream, "canary-1-a")
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "directly")
}

// A sidecar without an agent uses the ClusterIP as soon as it loses a connection to a pod.
func TestOpenConnectionsLoseNoCallAfterUninstall(t *testing.T) {
	for name, flags := range map[string][]string{"host": nil, "cgroup namespace": {"--cgroup"}} {
		t.Run(name, func(t *testing.T) {
			o := newOutage(t)
			stopping := o.StartHostServer("users-1-b", "10.77.5.2:50051", "shop.Users")
			addrs := o.addService("users", o.listenGRPC, o.users, o.Add(testbed.NewPod("users-1-b", "10.77.5.2", 50051)))
			a := o.StartRedirectingAgent()
			o.StartSidecar()
			var conns []*grpc.ClientConn
			for _, addr := range addrs {
				conn := o.Dial(addr, "users")
				testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a", "users-1-b")
				conns = append(conns, conn)
			}
			a.Stop()
			uninstallUnshared(o.RedirectNode, flags...)
			for _, conn := range conns {
				testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a", "users-1-b")
			}
			stopping.GracefulStop()
			for _, conn := range conns {
				rig.Until(t, testbed.Timeout, "a call to the ClusterIP", func() bool {
					server, err := testbed.Call(t, conn, "shop.Users")
					if err != nil {
						t.Fatalf("a call to %s failed: %v", conn.Target(), err)
					}
					return server == kubeProxy
				})
			}
			checkProgramsEndWithSidecar(t, o.Caller)
		})
	}
}

// checkProgramsEndWithSidecar replaces a sidecar's cgroup, and checks that the kernel frees the connect program in it.
func checkProgramsEndWithSidecar(t *testing.T, c *testbed.Caller) {
	t.Helper()
	programs := rig.AttachedPrograms(t, c.Cgroup, ebpf.AttachCGroupInet4Connect)
	if len(programs) != 1 {
		t.Fatalf("the sidecar's cgroup has the programs %v", programs)
	}
	c.Envoy.Stop()
	rig.Eventually(t, testbed.Timeout, func() error { return os.Remove(c.Cgroup) })
	if err := os.Mkdir(c.Cgroup, 0o755); err != nil {
		t.Fatal(err)
	}
	rig.Until(t, 3*testbed.Timeout, "the program is freed", func() bool { // the kernel may keep closed sockets for a minute
		program, err := ebpf.NewProgramFromID(programs[0].ID)
		if err == nil {
			program.Close()
		}
		return errors.Is(err, os.ErrNotExist)
	})
}

// An uninstallation that sees no sidecar leaves it no eBPF program, without which it cannot reach the original destination
// of an open connection.
func TestFallbackConnectionsReconnectAfterUninstall(t *testing.T) {
	o := newOutage(t)
	addr := o.addService("users", o.listenGRPC, o.users)[0]
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	o.waitLease(true)
	conn := o.Dial(addr, "users")
	conn.Connect()
	rig.Eventually(t, testbed.Timeout, func() error {
		if state := conn.GetState(); state != connectivity.Ready {
			return fmt.Errorf("the connection is %v", state)
		}
		return nil
	})
	a.Stop()
	uninstallUnshared(o.RedirectNode, "--pid", "--fork", "--mount-proc")
	if programs := rig.AttachedPrograms(t, o.Cgroup, ebpf.AttachCGroupInet4Connect); len(programs) != 0 {
		t.Fatalf("the sidecar has the programs %v", programs)
	}
	testbed.WaitAnsweredBy(t, conn, "shop.Users", kubeProxy)
}

// Each redirected destination has a number in the agent's BPF maps. "fingerpost uninstall node"
// removes the maps while a redirected connection is open, and the next agent assigns new
// numbers. The open connection must not reach another destination. It is reset, and the
// application reconnects.
func TestApplicationsReconnectAfterUninstall(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	conn := one.Dial("10.96.0.10:80", "users.prod.svc:80")
	if _, err := testbed.Call(t, conn, "shop.Users"); err != nil {
		t.Fatal(err)
	}
	a.Stop()
	if out, errs, code := uninstall(n); code != 0 {
		t.Fatalf("exit %d, %s%s", code, out, errs)
	}
	n.StartRedirectingAgent()
	rig.Eventually(t, testbed.Timeout, func() error {
		who, err := testbed.Call(t, conn, "shop.Users")
		if err == nil && !strings.HasPrefix(who, "users-1-") || err != nil && status.Code(err) != codes.Unavailable {
			t.Fatalf("answered by %q, %v", who, err)
		}
		if clusters := one.Envoy.Admin(t, "/listeners?format=json"); err == nil && !strings.Contains(clusters, "capture") {
			return fmt.Errorf("the sidecar listens at %s", clusters)
		}
		return err
	})
	WaitAnsweredBy(one, "10.96.0.11:80", "shop.Users", "canary-1-a")
}
