package agent_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/client"
)

// waitSockets waits until the sockets component has the reason, and checks the agent's liveness.
func (s *testNode) waitSockets(want health.Reason, wantLive bool) {
	s.t.Helper()
	rig.Eventually(s.t, soon, func() error {
		status, err := s.status()
		if got := status.Health().State(health.Sockets); err == nil && got.Reason != want {
			return fmt.Errorf("the sockets are %+v, want the reason %q", got, want)
		}
		return err
	})
	var response struct{ Live bool }
	if err := getJSON(s.ownAdminSocket(), "/live", &response); err != nil || response.Live != wantLive {
		s.t.Errorf("live is %t, want %t: %v", response.Live, wantLive, err)
	}
}

func TestDeletedSocketDirectoriesAreRecreated(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	connected := s.connect(client.Memory{})
	s.waitProxies(1)
	for _, path := range []string{s.config.ADSSocket, s.config.AdminSocket} {
		// Unlike os.RemoveAll, a rename cannot race with the agent.
		if err := os.Rename(filepath.Dir(path), filepath.Dir(path)+".deleted"); err != nil {
			t.Fatal(err)
		}
	}
	s.waitReady(true)
	rig.Eventually(t, soon, func() error { return getJSON(s.config.AdminSocket, "/status", &agent.Status{}) })
	s.connect(client.Memory{})
	s.waitProxies(2)
	if err := connected.Err(); err != nil {
		t.Errorf("the open stream ended: %v", err)
	}
	predecessor, err := s.requestLock()
	if err != nil {
		t.Fatalf("a successor cannot take over: %v", err)
	}
	_ = predecessor.Close()
}

func (s *testNode) waitProxies(want int) {
	s.t.Helper()
	rig.Eventually(s.t, soon, func() error {
		status, err := s.status()
		if err == nil && status.Proxies != want {
			return fmt.Errorf("%d clients, want %d", status.Proxies, want)
		}
		return err
	})
}

func TestAgentWaitsForAnotherAgentThatReplacedItsSocket(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	other, err := socket.Listen(socket.Options{Path: s.config.ADSSocket, Replace: true})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	s.waitSockets(health.OtherAgent, true)
	if !other.IsAtPath() {
		t.Error("the other agent lost its socket")
	}
	_ = other.Close()
	s.waitReady(true)
}

func TestLivenessFailsWhileASocketCannotBeRecreated(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	file, path := filepath.Join(filepath.Dir(s.config.ADSSocket), "file"), agent.UnknownSocket(s.config.ADSSocket)
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Rename(file, path)); err != nil {
		t.Fatal(err)
	}
	s.waitSockets(health.Error, false)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	s.waitSockets("", true)
}
