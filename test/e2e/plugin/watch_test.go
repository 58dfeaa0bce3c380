//go:build integration

package plugin_test

import (
	"errors"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestWatchPrintsRowsThatChange(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	web, first := w.Serve("web-1-a", []string{"shop.Web"})
	_, cart := w.Serve("cart-1-a", []string{"shop.Cart"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if out := a.Run("services"); strings.Count(out, "\n") != 3 {
			return errors.New(out)
		}
		return nil
	})
	cmd := exec.Command(testbed.Program, "services", "--watch", "--admin-socket", s.AdminSocket)
	var out, errs testbed.Output
	cmd.Stdout, cmd.Stderr = &out, &errs
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waitLines := func(want ...string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			lines := strings.Split(strings.TrimSpace(out.String()), "\n")
			if len(lines) != len(want) {
				return errors.New(out.String())
			}
			for i, line := range lines {
				if !strings.HasPrefix(strings.Join(strings.Fields(line), " "), want[i]) {
					return errors.New(out.String())
				}
			}
			return nil
		})
	}
	lines := []string{"NAMESPACE SERVICE", "prod shop.Cart " + cart.Addr() + " ", "prod shop.Web " + first.Addr() + " "}
	waitLines(lines...)
	_, second := w.Serve("web-1-b", []string{"shop.Web"})
	w.Write()
	lines = append(lines, "prod shop.Web "+first.Addr()+", "+second.Addr()+" ")
	waitLines(lines...)
	for _, p := range w.Pods[2:] {
		w.Remove(p)
	}
	w.Remove(web)
	w.Write()
	waitLines(append(lines, "prod shop.Web none")...)
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || errs.String() != "" {
		t.Errorf("the watch ended with %v, %q", err, errs.String())
	}
}
