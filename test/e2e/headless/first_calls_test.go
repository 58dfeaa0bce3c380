//go:build integration

package headless_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startSidecar returns once a new agent has written its first rules, so that the pod 10.99.0.1 is redirected. It makes no call.
func startSidecar(c *testbed.Caller) {
	c.StartSidecar()
	rig.Until(c.T, testbed.Timeout, "the pod is redirected", func() bool {
		conn, err := c.Network.Dial(c.T.Context(), "tcp", "10.99.0.1:50051")
		if err != nil {
			return false
		}
		defer conn.Close()
		_ = conn.(*net.TCPConn).SetLinger(0)
		return conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback()
	})
}

// newRoutedNode returns a node with the headless Service cart, whose route sends all calls to the pod canary-1-a.
func newRoutedNode(t *testing.T) *testbed.RedirectNode {
	n := testbed.NewRedirectNode(t)
	addHeadless(n, "cart", n.ServeAt("cart-1-a", "10.99.0.1", grpcService))
	n.AddService("canary", []string{"10.96.0.9"}, n.ServeAt("canary-1-a", "10.99.0.3", grpcService))
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "cart", "cart", "  - backendRefs: [{name: canary, port: 80}]"))
	return n
}

// The sidecars of the Service's own namespace have its rules from the start, and all others load them.
func TestNoCallSkipsARoute(t *testing.T) {
	for _, namespace := range []string{"prod", "other"} {
		t.Run(namespace, func(t *testing.T) {
			n := newRoutedNode(t)
			web := n.NewCallerIn(namespace, "web-1-a", "10.1.0.2")
			stranger := n.NewCallerIn("strange", "batch-1-a", "10.1.0.3")
			a := n.StartRedirectingAgent()
			startSidecar(web)
			startSidecar(stranger)

			conn := web.Dial("10.99.0.1:50051", "cart.prod:50051")
			var calls errgroup.Group
			for range 100 {
				calls.Go(func() error {
					pod, err := testbed.Call(t, conn, grpcService)
					if err == nil && pod != "canary-1-a" {
						return fmt.Errorf("a first call has reached %s", pod)
					}
					return err
				})
			}
			must(t, calls.Wait())
			if dump := stranger.Envoy.Admin(t, "/config_dump?include_eds"); strings.Contains(dump, "prod/ca") || strings.Contains(dump, "10.99.0.") {
				t.Error("a sidecar has the route of a namespace that it has never called")
			}

			a.Stop()
			checkReaches(t, "a new connection without an agent", web.Dial("10.99.0.1:50051", "cart.prod:50051"), "canary-1-a")
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				pod, err := demo.Say(ctx, stranger.Dial("10.99.0.1:50051", "cart.prod:50051"), grpcService)
				cancel()
				if err == nil {
					t.Errorf("without the rules and an agent, a call has reached %s", pod)
				}
			}
		})
	}
}

func TestFirstStreamsAreBalanced(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	addHeadless(n, "cart", n.ServeAt("cart-1-a", "10.99.0.1", grpcService), n.ServeAt("cart-1-b", "10.99.0.2", grpcService))
	web := n.NewCaller("web-1-a", "10.1.0.2")
	n.StartRedirectingAgent()
	startSidecar(web)
	conn := web.Dial("10.99.0.1:50051", "cart")
	var streams []*demo.Stream
	for range 30 { // all open before any has a response
		stream, err := demo.Chat(testbed.WithTimeout(t), conn, grpcService)
		must(t, err)
		streams = append(streams, stream)
	}
	byPod := map[string]int{}
	for _, stream := range streams {
		pod, err := stream.Ask("")
		must(t, err)
		byPod[pod]++
	}
	if len(byPod) != 2 {
		t.Errorf("the streams have reached %v", byPod)
	}
}

func TestHealthStreamsDescribeTheDialedPod(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	statuses := map[string]healthpb.HealthCheckResponse_ServingStatus{
		"10.99.0.1": healthpb.HealthCheckResponse_SERVING,
		"10.99.0.2": healthpb.HealthCheckResponse_NOT_SERVING,
	}
	var pods []*corev1.Pod
	for ip, status := range statuses {
		server, checker := grpc.NewServer(), health.NewServer()
		checker.SetServingStatus("", status)
		healthpb.RegisterHealthServer(server, checker)
		n.Network.Claim(t, ip)
		must(t, n.Network.Do(func() error {
			l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", ip+":50051")
			if err == nil {
				go func() { _ = server.Serve(l) }()
			}
			return err
		}))
		t.Cleanup(server.Stop)
		pods = append(pods, n.Add(testbed.NewPod(fmt.Sprint("cart-1-", len(pods)), ip, port)))
	}
	addHeadless(n, "cart", pods...)
	web := n.NewCaller("web-1-a", "10.1.0.2")
	a := n.StartRedirectingAgent()
	startSidecar(web)
	for ip, want := range statuses {
		client := healthpb.NewHealthClient(web.Dial(ip+":50051", "cart"))
		for range 20 {
			stream, err := client.Watch(testbed.WithTimeout(t), &healthpb.HealthCheckRequest{})
			must(t, err)
			if got, err := stream.Recv(); got.GetStatus() != want {
				t.Fatalf("the connection to %s reports %v, %v", ip, got, err)
			}
		}
	}
	if clusters := web.Envoy.Admin(t, "/clusters"); !strings.Contains(clusters, "member/") {
		t.Error("the streams were not proxied")
	}
	if out := a.Run("explain", "call", "--from", "prod/web-1-a", "--authority", "cart:50051", "/grpc.health.v1.Health/Watch"); strings.Contains(out, "whichever pod") {
		t.Errorf("explain takes a health stream for load-balanced:\n%s", out)
	}
}

func TestOpenConnectionsSurviveAWrongSelector(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	addHeadless(n, "cart", n.ServeAt("cart-1-a", "10.99.0.1", grpcService), n.ServeAt("cart-1-b", "10.99.0.2", grpcService))
	web := n.NewCaller("web-1-a", "10.1.0.2")
	n.StartRedirectingAgent()
	startSidecar(web)
	conn := web.Dial("10.99.0.1:50051", "cart")
	checkReaches(t, "before", conn, "cart-1-a", "cart-1-b")
	_, stop := testbed.CallConstantly(t, conn, grpcService)
	defer stop()

	n.Objects[1].(*discoveryv1.EndpointSlice).Endpoints = nil
	n.Write()
	time.Sleep(4 * time.Second) // longer than retries bridge
	checkReaches(t, "without endpoints", conn, "cart-1-a", "cart-1-b")
	n.Objects = nil
	n.Write()
	time.Sleep(4 * time.Second)
	checkReaches(t, "without the Service", conn, "cart-1-a")
}

func TestOptingInAndOutHardlyGrowsASidecar(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	n.Network.Local(t, "10.99.0.0/16")
	must(t, n.Network.Do(func() error {
		server, err := demo.StartSample("cart", "0.0.0.0:50051", []string{grpcService})
		if err == nil {
			t.Cleanup(server.Stop)
		}
		return err
	}))
	var pods []*corev1.Pod
	for i := range 300 {
		pod := n.Add(testbed.NewPod(fmt.Sprint("cart-1-", i), fmt.Sprintf("10.99.%d.%d", i/250, 1+i%250), port))
		pod.Annotations = map[string]string{annotations.Services: fmt.Sprint(port, "=", grpcService)}
		pods = append(pods, pod)
	}
	addHeadless(n, "cart", pods...)
	web := n.NewCaller("web-1-a", "10.1.0.2")
	n.StartRedirectingAgent()
	startSidecar(web)
	for _, pod := range pods {
		_, err := testbed.Call(t, web.Dial(testbed.AddressOf(pod), pod.Status.PodIP), grpcService)
		must(t, err)
	}
	before := testbed.ProcStatus(t, web.Envoy.Pid(), "RssAnon")
	for _, optsIn := range []bool{false, true, false, true} {
		n.Objects[0].(*corev1.Service).Annotations[annotations.BalanceHeadless] = fmt.Sprint(optsIn)
		n.Write()
		rig.Until(t, testbed.Timeout, "the change has reached the sidecar", func() bool {
			closes := strings.Contains(web.Envoy.Admin(t, "/config_dump?resource=dynamic_route_configs"), `"always": "true"`)
			return closes != optsIn
		})
	}
	after := testbed.ProcStatus(t, web.Envoy.Pid(), "RssAnon")
	t.Logf("the sidecar has grown from %d to %d kB", before, after)
	if after > before*6/5 {
		t.Error("that is more than a fifth")
	}
}
