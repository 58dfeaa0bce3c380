//go:build integration

package redirect_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitDial waits until a new connection from the pod has the given result.
func waitDial(c *testbed.Caller, addr string, want error) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		conn, err := c.Network.Dial(testbed.WithTimeout(c.T), "tcp", addr)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, want) {
			return fmt.Errorf("connecting to %s: got %v, want %v", addr, err, want)
		}
		return nil
	})
}

// lastSlice returns the EndpointSlice of the Service that was just added.
func lastSlice(n *testbed.RedirectNode) *discoveryv1.EndpointSlice {
	return n.Objects[len(n.Objects)-1].(*discoveryv1.EndpointSlice)
}

func TestServiceWithoutEndpointsRefusesItsClients(t *testing.T) {
	const addr = "10.96.0.10:80"
	n := testbed.NewRedirectNode(t)
	pod := n.ServeAt("users-1-a", "10.77.5.1", "shop.Users")
	n.AddService("users", []string{"10.96.0.10"}, pod)
	slice := lastSlice(n)
	ready := slices.Clone(slice.Endpoints)
	slice.Endpoints = nil
	direct := n.StartHostServer("directly", addr, "shop.Users") // as if kube-proxy were ahead of the agent
	c := n.NewCaller("one-1-a", "10.77.6.1")
	a := n.StartRedirectingAgent()
	c.StartSidecar()
	waitDial(c, addr, syscall.ECONNREFUSED)
	out, _, _ := testbed.RunCommand(t, "explain", "call", "-o", "wide", "--admin-socket", n.AdminSocket,
		"--from", "prod/one-1-a", "--authority", "users:80", "/shop.Users/Say")
	if !strings.Contains(out, "UNAVAILABLE") || !strings.Contains(out, "refuses new connections to "+addr) {
		t.Errorf("explain call prints:\n%s", out)
	}

	t.Log("a client that connects before the first pod does not bypass the sidecar")
	conn := c.Dial(addr, "users:80")
	conn.Connect()
	slice.Endpoints = ready
	n.Write()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")

	direct.Stop()
	t.Log("the open connection ends with its pod, so that the client can fail over or wait")
	slice.Endpoints = nil
	testbed.Terminate(pod)
	n.Write()
	testbed.WaitDisconnected(t, conn, "shop.Users")
	slice.Endpoints = ready
	pod.DeletionTimestamp = nil
	n.Write()
	if who, err := testbed.Call(t, conn, "shop.Users", grpc.WaitForReady(true)); who != "users-1-a" {
		t.Errorf("a call with WaitForReady got %q, %v", who, err)
	}

	t.Log("the Service loses its pod while the agent is down")
	a.Kill()
	slice.Endpoints = nil
	a = n.StartRedirectingAgent()
	waitDial(c, addr, syscall.ECONNREFUSED)
	testbed.WaitDisconnected(t, conn, "shop.Users")

	t.Log("the refusal ends with the agent")
	a.Kill()
	n.StartHostServer("directly", addr, "shop.Users")
	conn = c.Dial(addr, "users:80")
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "directly")
	rig.Eventually(t, testbed.Timeout, func() error {
		var peers [20]peer.Peer
		for i := range peers {
			if _, err := testbed.Call(t, conn, "shop.Users", grpc.Peer(&peers[i])); err != nil {
				t.Fatal(err)
			}
		}
		if peers[0].LocalAddr.String() != peers[len(peers)-1].LocalAddr.String() {
			return errors.New("successful calls ended their connection")
		}
		return nil
	})
}

func TestServiceWithoutEndpointsClosesHTTPConnections(t *testing.T) {
	const addr = "10.96.0.10:80"
	n := testbed.NewRedirectNode(t)
	pod := n.ServeAt("users-1-a", "10.77.5.1", "shop.Users")
	n.AddService("users", []string{"10.96.0.10"}, pod)
	slice := lastSlice(n)
	n.Network.Claim(t, "10.96.0.10")
	c := n.NewCaller("one-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	waitDial(c, addr, nil)
	client := http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return c.Network.Dial(ctx, "tcp", addr) },
	}}
	defer client.CloseIdleConnections()
	request := func() error {
		resp, err := client.Get("http://users/")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		return err
	}
	if err := request(); err != nil {
		t.Fatal(err)
	}
	slice.Endpoints = nil
	testbed.Terminate(pod)
	n.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		if err := request(); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("the request was not refused: %v", err)
		}
		return nil
	})
}

// The retries alternate between the pod and the ClusterIP, which both refuse connections.
func TestSidecarSurvivesTheRemovalOfAClusterDuringRetries(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	c := n.NewCaller("one-1-a", "10.77.6.1")
	pod := n.Add(testbed.NewPod("users-1-a", "10.77.5.1", 50051))
	pod.Annotations = map[string]string{annotations.OutlierDetection: "off"}
	withoutService := slices.Clone(n.Objects)
	n.AddService("users", []string{"10.96.0.10"}, pod)
	n.Network.Claim(t, "10.77.5.1")
	n.Network.Claim(t, "10.96.0.10")
	n.StartRedirectingAgent()
	c.StartSidecar()
	conn := n.DialSidecar(t, c.Network, "users:80")
	var calls, explained atomic.Int64
	var callers sync.WaitGroup
	defer callers.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range 50 {
		callers.Go(func() {
			for ctx.Err() == nil {
				_, err := testbed.Call(t, conn, "shop.Users")
				if calls.Add(1); strings.Contains(fmt.Sprint(err), "no Service") {
					explained.Add(1)
					return
				}
			}
		})
	}
	testbed.WaitMoreCalls(t, calls.Load)
	n.Objects = withoutService
	n.Write()
	c.Envoy.WaitFor(t, testbed.Timeout, func() error {
		if got := explained.Load(); got < 50 {
			return fmt.Errorf("%d of 50 callers learned that the Service is gone", got)
		}
		return nil
	})
}

func TestIdledServiceIsWokenThroughItsClusterIP(t *testing.T) {
	const addr = "10.96.0.10:80"
	n := testbed.NewRedirectNode(t)
	n.AddService("users", []string{"10.96.0.10"}, n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"))
	lastSlice(n).Endpoints = nil
	service := n.Objects[len(n.Objects)-2].(*corev1.Service)
	n.StartHostServer("woken", addr, "shop.Users")
	c := n.NewCaller("one-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	waitDial(c, addr, syscall.ECONNREFUSED)

	service.Annotations = map[string]string{"idling.alpha.openshift.io/idled-at": "2026-01-01T00:00:00Z"}
	n.Write()
	waitDial(c, addr, nil)
	testbed.WaitAnsweredBy(t, c.Dial(addr, "users:80"), "shop.Users", "woken")
}
