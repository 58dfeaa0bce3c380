//go:build integration

package tlsclients_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The sidecar connects while the agent cannot attach any program, so the origin of its connection is unknown.
func TestConnectedPodIsRedirectedAfterTheKernelComponentsRecover(t *testing.T) {
	const retryInterval = 30 * time.Second
	n := newNode(t)
	clusterIP := n.api.CreateService("users", n.serve("users-1-a", "shop.Users"))
	redirecting := testbed.NewRedirectNode(t)
	missing := filepath.Join(t.TempDir(), "kubepods")
	a := n.start("--redirect", "--redirect-cgroup", missing, "--redirect-dir", redirecting.PinDir).WaitReady()
	web := n.newCaller("web")
	web.launchRedirectedSidecar(redirecting.PodsCgroup)
	findSidecar := func() (agent.ProxyView, error) {
		for _, p := range testbed.Query[[]agent.ProxyView](t, a, "proxies") {
			if p.ID == web.id {
				return p, nil
			}
		}
		return agent.ProxyView{}, fmt.Errorf("%s is not connected", web.id)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := findSidecar()
		return err
	})

	if err := os.Symlink(redirecting.PodsCgroup, missing); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, retryInterval+testbed.Timeout, func() error {
		if state := a.Status().Parts["redirect"]; state != "on" {
			return fmt.Errorf("redirect is %s", state)
		}
		return nil
	})
	rig.Eventually(t, testbed.Timeout, func() error {
		conn := testbed.DialFrom(t, web.network, clusterIP, grpc.WithAuthority("users"))
		defer conn.Close()
		if _, err := testbed.Call(t, conn, "shop.Users"); err != nil {
			return err
		}
		sidecar, err := findSidecar()
		if err == nil && sidecar.Calls.State != agent.CallsRedirected {
			return fmt.Errorf("the pod's calls are %s", sidecar.Calls.State)
		}
		return err
	})
}
