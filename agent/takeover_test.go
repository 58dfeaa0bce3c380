package agent_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"go.uber.org/goleak"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// soon is the timeout for waiting on a condition.
const soon = 60 * time.Second

// testNode holds a node's sockets. A test starts one agent there and simulates the others.
type testNode struct {
	t      *testing.T
	config agent.Config
}

func newTestNode(t *testing.T) *testNode {
	// t.TempDir may be too long for the path of a socket.
	dir, err := os.MkdirTemp("", "fp-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	pods := filepath.Join(dir, "pods.yaml")
	if err := os.WriteFile(pods, []byte("apiVersion: v1\nkind: List\nitems: []\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := agent.Defaults()
	c.NodeName, c.Source, c.Takeover = "n1", "file:"+pods, true
	c.ADSSocket, c.AdminSocket = filepath.Join(dir, "run", "ads.sock"), filepath.Join(dir, "own", "admin.sock")
	c.HTTPAddress, c.PeerAddress, c.StateDir = "", "", ""
	c.LogTo = io.Discard
	return &testNode{t: t, config: c}
}

// start starts the agent. It runs until the test ends or stop is called.
func (s *testNode) start() (stop func()) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- agent.Run(ctx, s.config) }()
	ended := false
	stop = func() {
		if ended {
			return
		}
		ended = true
		cancel()
		if err := <-done; err != nil {
			s.t.Errorf("the agent ended with %v", err)
		}
	}
	s.t.Cleanup(stop)
	return stop
}

// lockFile returns the lock file of a socket.
func (s *testNode) lockFile(path string) string {
	s.t.Helper()
	found, err := filepath.Glob(filepath.Join(filepath.Dir(s.config.AdminSocket), filepath.Base(path)+".*.lock"))
	if err != nil || len(found) != 1 {
		s.t.Fatalf("locks of %s: %v, %v", path, found, err)
	}
	return found[0]
}

func (s *testNode) lockOptions(path string) socket.Options {
	return socket.Options{Path: path, Lock: s.lockFile(path)}
}

// releasePath returns the socket on which the agent accepts requests to release the ADS socket.
func (s *testNode) releasePath() string {
	s.t.Helper()
	return filepath.Join(filepath.Dir(s.config.AdminSocket), "release."+strings.Split(filepath.Base(s.lockFile(s.config.ADSSocket)), ".")[2])
}

// requestLock requests the ADS socket's lock from the agent, like a successor.
func (s *testNode) requestLock() (*socket.Predecessor, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), soon)
	defer cancel()
	return socket.RequestLock(ctx, s.releasePath(), socket.Request{Release: s.config.ADSSocket, Admin: s.config.AdminSocket})
}

// ownAdminSocket returns the running agent's private admin socket, or "" if there is none.
func (s *testNode) ownAdminSocket() string {
	found, _ := filepath.Glob(s.config.AdminSocket + ".*-*")
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

func (s *testNode) status() (agent.Status, error) {
	var st agent.Status
	return st, getJSON(s.ownAdminSocket(), "/status", &st)
}

func getJSON(path, url string, v any) error {
	c := http.Client{Timeout: soon, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return socket.Dial(ctx, path)
	}}}
	resp, err := c.Get("http://agent" + url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(resp.Body).Decode(v)
}

// waitTakeover waits until the state of the takeover component starts with want.
func (s *testNode) waitTakeover(want string) {
	s.t.Helper()
	rig.Eventually(s.t, soon, func() error {
		st, err := s.status()
		if err == nil && !strings.HasPrefix(st.Parts["takeover"], want) {
			err = fmt.Errorf("takeover is %q, want %q", st.Parts["takeover"], want)
		}
		return err
	})
}

// waitReady waits until /ready returns want.
func (s *testNode) waitReady(want bool) {
	s.t.Helper()
	rig.Eventually(s.t, soon, func() error {
		var r agent.Readiness
		if err := getJSON(s.ownAdminSocket(), "/ready", &r); err != nil {
			return err
		}
		if r.Ready != want {
			return fmt.Errorf("ready is %v: %s", r.Ready, r.Reason)
		}
		return nil
	})
}

// connect opens a delta stream and subscribes to listeners. Every client gets a listener.
func (s *testNode) connect(m client.Memory) *client.Stream {
	s.t.Helper()
	conn, err := client.Dial(s.config.ADSSocket)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = conn.Close() })
	c, err := client.Open(s.t.Context(), conn, client.Options{Delta: true, Memory: m, Node: &corev3.Node{Id: "prod/client"}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(c.Close)
	if err := c.Subscribe(xds.Listener); err != nil {
		s.t.Fatal(err)
	}
	return c
}

// waitAnswer waits for a response on the stream.
func (s *testNode) waitAnswer(c *client.Stream) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), soon)
	defer cancel()
	if r, err := c.Next(ctx); err != nil {
		s.t.Fatalf("no answer: %v, %v", r, err)
	}
}

func waitForEnd(t *testing.T, c *client.Stream) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	for {
		if _, err := c.Next(ctx); err != nil {
			if ctx.Err() != nil {
				t.Fatal("the stream goes on")
			}
			return
		}
	}
}

func TestStreamsSurviveASuccessorThatEndsBeforeItBindsTheSocket(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	c := s.connect(client.Memory{})
	s.waitAnswer(c)
	for _, locked := range []bool{false, true} {
		p, err := s.requestLock()
		if err != nil {
			t.Fatal(err)
		}
		s.waitTakeover("off: released to pid ")
		s.waitReady(true) // the path still leads to the agent
		if locked {
			// The successor has the lock, and listens at another path.
			o := s.lockOptions(s.config.ADSSocket)
			o.Path += ".other"
			l, err := socket.Listen(o)
			if err != nil {
				t.Fatal(err)
			}
			_ = l.Close()
		}
		_ = p.Close()
		s.waitTakeover("on")
		s.waitReady(true)
		if _, err := socket.Listen(s.lockOptions(s.config.ADSSocket)); err == nil || !strings.Contains(err.Error(), fmt.Sprint(os.Getpid())) {
			t.Errorf("the lock is not taken back: %v", err)
		}
	}
	if err := c.Err(); err != nil {
		t.Errorf("the stream ended: %v", err)
	}
}

func TestPredecessorServesAgainAfterItsSuccessorDied(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	for _, taken := range []bool{true, false} {
		c := s.connect(client.Memory{})
		s.waitAnswer(c)
		p, err := s.requestLock()
		if err != nil {
			t.Fatal(err)
		}
		o := s.lockOptions(s.config.ADSSocket)
		o.Replace = true
		l, err := socket.Listen(o)
		if err != nil {
			t.Fatal(err)
		}
		if taken {
			// The agent closes its clients' streams, because the path now leads to the successor's socket.
			if err := p.Taken(); err != nil {
				t.Fatal(err)
			}
			waitForEnd(t, c)
			s.waitReady(false)
		}
		// Simulate a killed process, which leaves its socket file behind.
		_ = l.UnixListener.Close()
		_ = l.Unlock()
		_ = p.Close()
		s.waitTakeover("on")
		s.waitReady(true)
		waitForEnd(t, c)
		again := s.connect(c.Memory())
		rig.Eventually(t, soon, func() error {
			if st, err := s.status(); err != nil || st.Proxies != 1 {
				return fmt.Errorf("%d clients, %v", st.Proxies, err)
			}
			return nil
		})
		if err := again.Err(); err != nil {
			t.Errorf("the new stream ended: %v", err)
		}
		again.Close()
		rig.Eventually(t, soon, func() error {
			if st, err := s.status(); err != nil || st.Proxies != 0 {
				return fmt.Errorf("%d clients, %v", st.Proxies, err)
			}
			return nil
		})
	}
}

func TestPredecessorLeavesTheSocketToALivingSuccessor(t *testing.T) {
	s := newTestNode(t)
	stop := s.start()
	s.waitReady(true)
	p, err := s.requestLock()
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	o := s.lockOptions(s.config.ADSSocket)
	o.Replace = true
	l, err := socket.Listen(o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_ = p.Taken()
	s.waitReady(false)
	// The agent must not remove the socket file of its successor when it stops.
	stop()
	if !l.IsAtPath() {
		t.Error("the path no longer leads to the successor")
	}
}

func TestHolderRefusesARequestForAnotherSocket(t *testing.T) {
	s := newTestNode(t)
	s.start()
	s.waitReady(true)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if _, err := socket.RequestLock(ctx, s.releasePath(), socket.Request{Release: "/other.sock"}); err == nil || !strings.Contains(err.Error(), s.config.ADSSocket) {
		t.Errorf("got %v, want a refusal that names the socket", err)
	}
	// A client that sends no valid request must not delay others.
	c, err := socket.Dial(ctx, s.releasePath())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("hello\n")); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p, err := s.requestLock()
	if err != nil {
		t.Fatal(err)
	}
	_ = p.Close()
	s.waitTakeover("on")
}

// playHolder holds the ADS socket and its release socket, as a running agent does.
func (s *testNode) playHolder() (names, release *socket.Socket) {
	s.t.Helper()
	// A first agent creates the lock files, whose names the test needs.
	stop := s.start()
	s.waitReady(true)
	lock, path := s.lockOptions(s.config.ADSSocket), s.releasePath()
	stop()
	names, err := socket.Listen(lock)
	if err != nil {
		s.t.Fatal(err)
	}
	release, err = socket.Listen(socket.Options{Path: path})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = errors.Join(names.Close(), release.Close()) })
	return names, release
}

func TestSuccessorServesAfterTheHolderDiedDuringTheHandover(t *testing.T) {
	for name, die := range map[string]func(*testNode, *socket.Successor, *socket.Socket){
		"without an answer": func(_ *testNode, a *socket.Successor, l *socket.Socket) {
			_ = l.UnixListener.Close()
			_ = l.Unlock()
			a.Close()
		},
		"after its answer": func(s *testNode, a *socket.Successor, l *socket.Socket) {
			_ = l.Unlock()
			if err := a.Grant(); err != nil {
				s.t.Error(err)
			}
			_ = l.UnixListener.Close()
			a.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestNode(t)
			names, release := s.playHolder()
			s.start()
			a, err := socket.Accept(release.UnixListener)
			if err != nil {
				t.Fatal(err)
			}
			s.waitReady(false)
			_ = release.UnixListener.Close()
			die(s, a, names)
			s.waitReady(true)
			s.waitTakeover("on")
			s.waitAnswer(s.connect(client.Memory{}))
		})
	}
}

// An agent of an older build may hold the socket and have no release socket.
func TestSuccessorWaitsForTheEndOfAHolderThatReleasesNothing(t *testing.T) {
	s := newTestNode(t)
	names, release := s.playHolder()
	_ = release.Close()
	s.start()
	s.waitTakeover("off: " + s.config.ADSSocket + " is served by another agent")
	s.waitReady(false)
	if !names.IsAtPath() {
		t.Fatal("the path no longer leads to the holder")
	}
	_ = names.Close()
	s.waitReady(true)
	s.waitTakeover("on")
}

func TestSecondAgentWithoutTakeoverIsRefused(t *testing.T) {
	s := newTestNode(t)
	s.playHolder()
	s.config.Takeover = false
	var held *socket.InUseError
	if err := agent.Run(t.Context(), s.config); !errors.As(err, &held) || held.Path != s.config.ADSSocket {
		t.Errorf("got %v, want an error that the socket is in use", err)
	}
}

func TestOwnAdminSocketExistsWhileTheAgentRuns(t *testing.T) {
	s := newTestNode(t)
	if err := os.MkdirAll(filepath.Dir(s.config.AdminSocket), 0o755); err != nil {
		t.Fatal(err)
	}
	// One file is a killed agent's socket. The other only has a matching name.
	dead, err := socket.Listen(socket.Options{Path: s.config.AdminSocket + ".7-9"})
	if err != nil {
		t.Fatal(err)
	}
	_ = dead.UnixListener.Close()
	file := s.config.AdminSocket + ".7-8"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	stop := s.start()
	own := fmt.Sprintf("-%d", os.Getpid())
	rig.Eventually(t, soon, func() error {
		found, _ := filepath.Glob(s.config.AdminSocket + ".*" + own)
		if len(found) != 1 {
			return fmt.Errorf("instance sockets: %v", found)
		}
		var st agent.Status
		return getJSON(found[0], "/status", &st)
	})
	if _, err := os.Lstat(dead.Path()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the dead instance's socket: %v", err)
	}
	if _, err := os.Lstat(file); err != nil {
		t.Errorf("a file that is no socket: %v", err)
	}
	stop()
	if found, _ := filepath.Glob(s.config.AdminSocket + ".*" + own); len(found) != 0 {
		t.Errorf("left behind: %v", found)
	}
	// This process is not a container's PID 1, and its command line is not an agent's.
	if got := agent.OwnAdminSocket(s.config.AdminSocket); got != s.config.AdminSocket {
		t.Errorf("OwnAdminSocket returns %s", got)
	}
}
