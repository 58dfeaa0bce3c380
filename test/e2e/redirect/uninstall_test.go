//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// uninstall runs "fingerpost uninstall" on the node.
func uninstall(n *testbed.RedirectNode) (stdout, stderr string, code int) {
	n.T.Helper()
	return testbed.RunCommand(n.T, "uninstall", "--ads-socket", n.ADSSocket, "--admin-socket", n.AdminSocket, "--state-dir", "", "--redirect-dir", n.PinDir)
}

// "fingerpost uninstall" refuses to run while an agent does. After that it removes all pins and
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
	dir, err := os.Open(n.PodsCgroup)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	for _, at := range []ebpf.AttachType{ebpf.AttachCGroupInet4Connect, ebpf.AttachCGroupInet6Connect, ebpf.AttachCgroupInet4GetPeername, ebpf.AttachCgroupInet6GetPeername} {
		if res, err := link.QueryPrograms(link.QueryOptions{Target: int(dir.Fd()), Attach: at}); err != nil || len(res.Programs) != 0 {
			t.Errorf("%s: %+v, %v", at, res, err)
		}
	}
	testbed.CheckStreamStays(t, stream, "canary-1-a")
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "directly")
}

// Without the eBPF programs, a sidecar cannot reach the original destination of an open connection.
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
	if out, errs, code := uninstall(o.RedirectNode); code != 0 {
		t.Fatalf("exit %d, %s%s", code, out, errs)
	}
	testbed.WaitAnsweredBy(t, conn, "shop.Users", kubeProxy)
}

// Each redirected destination has a number in the agent's BPF maps. "fingerpost uninstall"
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
