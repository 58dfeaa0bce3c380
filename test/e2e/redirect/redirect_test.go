//go:build integration

package redirect_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// CallOnNewConnections makes 24 calls, each on a new connection, and returns the names of the responding pods.
func CallOnNewConnections(c *testbed.Caller, addr, service string) (string, error) {
	by := map[string]bool{}
	for range 24 {
		conn := c.Dial(addr, "users.prod.svc:80")
		who, err := testbed.Call(c.T, conn, service)
		conn.Close()
		if err != nil {
			return "", err
		}
		by[who] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(by)), " "), nil
}

// WaitAnsweredBy waits until calls on new connections are served by exactly the pods in want.
func WaitAnsweredBy(c *testbed.Caller, addr, service, want string) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		got, err := CallOnNewConnections(c, addr, service)
		if err != nil || got != want {
			return fmt.Errorf("calls of %s to %s from %s are answered by %q, want %q: %w", service, addr, c.ID, got, want, errors.Join(err))
		}
		return nil
	})
}

// redirectedShop returns a node with two callers and two Services. No pod belongs to both
// Services.
func redirectedShop(t *testing.T) (n *testbed.RedirectNode, one, two *testbed.Caller) {
	n = testbed.NewRedirectNode(t)
	a, b := n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"), n.ServeAt("users-1-b", "10.77.5.2", "shop.Users")
	other := n.ServeAt("odd-1-a", "10.77.5.3", "shop.Other")
	canary := n.ServeAt("canary-1-a", "10.77.5.4", "shop.Users", "shop.Other")
	n.AddService("users", []string{"10.96.0.10", "fd00:96::10"}, a, b, other)
	n.AddService("users-canary", []string{"10.96.0.11"}, canary)
	// This server receives the connections that are not redirected, which kube-proxy would send to a pod.
	n.StartHostServer("directly", "10.96.0.10:80", "shop.Users")
	return n, n.NewCaller("one-1-a", "10.77.6.1"), n.NewCaller("two-1-a", "10.77.6.2")
}

func TestRedirectedCallsReachThePodsOfTheirDestination(t *testing.T) {
	n, one, two := redirectedShop(t)
	a := n.StartRedirectingAgent()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "directly") // the sidecar does not listen yet
	two.ReadyAddress = "10.77.6.2"
	one.StartSidecar()
	two.StartSidecar()
	for _, c := range []*testbed.Caller{one, two} {
		WaitAnsweredBy(c, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
		WaitAnsweredBy(c, "10.96.0.11:80", "shop.Users", "canary-1-a")
		WaitAnsweredBy(c, "[fd00:96::10]:80", "shop.Users", "users-1-a users-1-b")
		WaitAnsweredBy(c, "10.96.0.10:80", "shop.Other", "odd-1-a")
		WaitAnsweredBy(c, "10.77.5.2:50051", "shop.Users", "users-1-b")
		conn := c.Dial("10.96.0.11:80", "users-canary.prod.svc:80")
		stream, err := demo.Chat(testbed.WithTimeout(t), conn, "shop.Users")
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if who, err := stream.Ask("hello"); err != nil || who != "canary-1-a: hello" {
				t.Errorf("the stream is answered %q, %v", who, err)
			}
		}
	}
	// Use more paths than a sidecar caches. A pod without the service would respond with "unknown service".
	users := one.Dial("10.96.0.10:80", "users.prod.svc:80")
	for i := range 600 {
		path := fmt.Sprintf("/shop.%s/Invented%d", []string{"Users", "Other"}[i%2], i%550)
		err := users.Invoke(testbed.WithTimeout(t), path, &emptypb.Empty{}, &emptypb.Empty{})
		if err == nil || !strings.Contains(err.Error(), "unknown method") {
			t.Fatalf("%s: %v, want an unknown method", path, err)
		}
	}
	// The application cannot choose the destination by the sidecar's header.
	withHeader := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), resources.RedirectHeader, "127.0.0.9", resources.RedirectHeader, "x")
	if who, err := demo.Say(withHeader, users, "shop.Other"); who != "odd-1-a" {
		t.Errorf("a call with %s is answered %q, %v", resources.RedirectHeader, who, err)
	}
	clusters := one.Envoy.Admin(t, "/clusters?format=json")
	if !strings.Contains(clusters, `"to/127.`) || strings.Contains(clusters, `"at/`) {
		t.Errorf("the sidecar's clusters are %s", clusters)
	}
	for name, least := range map[string]float64{`fingerpost_redirect_connections_total{outcome="redirected4"}`: 50, `fingerpost_redirect_connections_total{outcome="redirected6"}`: 10,
		"fingerpost_redirect_pods": 2, `fingerpost_bpf_available{part="redirect",reason=""}`: 1} {
		var v float64
		if _, err := fmt.Sscan(a.Metric(name), &v); err != nil || v < least {
			t.Errorf("%s is %v, want at least %v", name, v, least)
		}
	}
	// The readiness probe is served at the pod's address, on the port for redirected connections.
	var probe net.Conn
	if err := n.Network.Do(func() (err error) { probe, err = net.Dial("tcp", "10.77.6.2:15002"); return err }); err != nil {
		t.Fatal(err)
	}
	defer probe.Close()
	if _, err := fmt.Fprintf(probe, "GET /ready HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(probe); err != nil || !strings.HasPrefix(string(text), "HTTP/1.1 200 ") {
		t.Errorf("the probe is answered %q, %v", text, err)
	}
	// The port serves nothing else to connections from outside the pod.
	var raw net.Conn
	if err := n.Network.Do(func() (err error) { raw, err = net.Dial("tcp", "10.77.6.1:15002"); return err }); err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	if k, err := raw.Read(make([]byte, 1)); err == nil {
		t.Errorf("a connection from outside is answered with %d bytes", k)
	}
	// Without a sidecar the pod's connections are not redirected.
	one.Envoy.Stop()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "directly")
	WaitAnsweredBy(two, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
}

// Agents are killed, stopped, restarted and replaced while calls are made. No call fails or
// reaches another destination, and no stream is cut.
func TestRedirectedCallsSurviveAgentRestarts(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	var streams []*demo.Stream
	for range 25 {
		stream, err := demo.Chat(t.Context(), one.Dial("10.96.0.11:80", "users-canary.prod.svc:80"), "shop.Users")
		if err != nil {
			t.Fatal(err)
		}
		streams = append(streams, stream)
	}
	checkStreams := func(some []*demo.Stream) {
		t.Helper()
		for i, s := range some {
			if who, err := s.Ask("hello"); err != nil || who != "canary-1-a: hello" {
				t.Fatalf("stream %d is answered %q, %v", i, who, err)
			}
		}
	}
	// Other calls run concurrently, so a few new connections may all reach the same pod.
	checkCalls := func() {
		t.Helper()
		checkStreams(streams[:1])
		got, err := CallOnNewConnections(one, "10.96.0.10:80", "shop.Users")
		if err != nil || !slices.Contains([]string{"users-1-a users-1-b", "users-1-a", "users-1-b"}, got) {
			t.Fatalf("calls are answered by %q, %v", got, err)
		}
	}
	checkCalls()
	const (
		calls  = 10_000 // in addition to checkCalls
		phases = 7
	)
	var answered []func() int64
	var stops []func()
	for _, to := range []string{"10.96.0.10:80", "10.96.0.11:80", "[fd00:96::10]:80", "10.77.5.2:50051"} {
		n, stop := fixture.CallWithoutPause(t, one.Dial(to, "users.prod.svc:80"), "shop.Users")
		answered, stops = append(answered, n), append(stops, stop)
	}
	made := func() (sum int64) {
		for _, n := range answered {
			sum += n()
		}
		return sum
	}
	phase := 0
	finishPhase := func() {
		t.Helper()
		for range 20 {
			checkCalls()
		}
		WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
		phase++
		checkStreams(streams)
		for testbed.WaitMoreCalls(t, made); made() < int64(calls*phase/phases); {
			testbed.WaitMoreCalls(t, made)
		}
	}
	finishPhase()
	a.Kill()
	finishPhase()
	a = n.StartRedirectingAgent()
	finishPhase()
	a.Stop()
	finishPhase()
	// An agent that has not discovered all services yet keeps its predecessor's redirections.
	n.Reflection.Hold()
	a = n.StartAgent(t, "--source", n.Source(), "--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir).WaitLive()
	n.Reflection.WaitAsked(t)
	// However long the calls take, the query must not reach its timeout of 5s, after which the agent backs off for minutes.
	held, release := context.WithTimeout(t.Context(), 2*time.Second)
	defer release()
	context.AfterFunc(held, n.Reflection.Release)
	checkStarting := func() {
		t.Helper()
		if code, body, err := a.Get("/ready"); code != http.StatusServiceUnavailable && held.Err() == nil {
			t.Errorf("the agent answers clients before it has collected all services: %d %s %v", code, body, err)
		}
	}
	checkStarting()
	n.WaitRedirecting(a)
	for range 5 {
		checkCalls()
		checkStarting()
	}
	release()
	a.WaitReady()
	finishPhase()
	a.Stop()
	// Another agent version may have left maps with a different layout.
	shrinkMaps(n, "destinations", "numbers", "pods")
	a = n.StartRedirectingAgent()
	a.WaitLogged("has an incompatible layout")
	finishPhase()
	next := n.StartAgent(t, "--takeover", "--source", n.Source(), "--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir).WaitReady()
	n.WaitRedirecting(next)
	a.Stop()
	finishPhase()
	for _, stop := range stops {
		stop() // fails the test if a call failed
	}
	if phase != phases || made() < calls {
		t.Errorf("%d calls in %d phases", made(), phase)
	}
	clusters := one.Envoy.Admin(t, "/clusters?format=json")
	if n := strings.Count(clusters, `"unknown.sock"`) + strings.Count(clusters, "/unknown.sock\""); n != 1 {
		t.Errorf("%d clusters lead to unknown.sock, besides the bootstrap's: %s", n, clusters)
	}
}

// shrinkMaps replaces pinned maps by smaller ones with the same entries.
func shrinkMaps(n *testbed.RedirectNode, names ...string) {
	n.T.Helper()
	for _, name := range names {
		path := filepath.Join(n.PinDir, name)
		old, err := ebpf.LoadPinnedMap(path, nil)
		if err != nil {
			n.T.Fatal(err)
		}
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: old.Type(), KeySize: old.KeySize(), ValueSize: old.ValueSize(), MaxEntries: 1000})
		if err != nil {
			n.T.Fatal(err)
		}
		var key, value []byte
		for it := old.Iterate(); it.Next(&key, &value); {
			if err := m.Put(key, value); err != nil {
				n.T.Fatal(err)
			}
		}
		if err := errors.Join(os.Remove(path), m.Pin(path), m.Close(), old.Close()); err != nil {
			n.T.Fatal(err)
		}
	}
}

// An agent that cannot redirect connections gives the reason in its status, and serves all
// clients as without --redirect.
func TestStatusSaysWhyRedirectionIsOff(t *testing.T) {
	n, one, _ := redirectedShop(t)
	for _, c := range []struct {
		args []string
		want string
	}{
		{nil, "off: switched off (--redirect is not set)"},
		{[]string{"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", filepath.Join(t.TempDir(), "pins")}, "off: no-bpffs: "},
		{[]string{"--redirect", "--redirect-cgroup", t.TempDir(), "--redirect-dir", n.PinDir}, "off: no-cgroup2: "},
	} {
		a := n.StartAgent(t, append([]string{"--source", n.Write().Source()}, c.args...)...).WaitReady()
		rig.Eventually(t, testbed.Timeout, func() error {
			if state := a.Status().Parts["redirect"]; !strings.HasPrefix(state, c.want) {
				return fmt.Errorf("redirect is %q, want %q", state, c.want)
			}
			return nil
		})
		if state := a.Status().Parts["identity"]; state != "on" || a.Status().Gate != "open" {
			t.Errorf("the agent does not serve as without --redirect: identity %s", state)
		}
		WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "directly")
		a.Stop()
	}
}
