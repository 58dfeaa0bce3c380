//go:build integration

package commands_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// A container runtime whose disk is full stops reading the log.
func TestAgentWorksWhileItsLogIsNotRead(t *testing.T) {
	t.Parallel()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = read.Close(), write.Close() })
	size, err := unix.FcntlInt(write.Fd(), unix.F_SETPIPE_SZ, os.Getpagesize())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := write.Write(make([]byte, size)); err != nil { // fill the pipe
		t.Fatal(err)
	}
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	cmd := exec.Command(testbed.Program, s.AgentArgs("--source", w.Write().Source(), "--log-level", "debug")...)
	cmd.Stderr = write
	a := s.StartAgentCommand(t, cmd).WaitReady()
	w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		services := a.Services()
		if !slices.ContainsFunc(services, func(v resources.ServiceView) bool { return v.Name == "shop.Cart" }) {
			return fmt.Errorf("services are %v", services)
		}
		return nil
	})
	a.Stop()
	if a.Err != nil {
		t.Errorf("the agent ended with %v", a.Err)
	}
}
