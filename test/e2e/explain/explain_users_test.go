//go:build integration

package explain_test

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// mistake is a common mistake of users whose application dials a Service.
type mistake struct {
	name, authority, path string
	// to is the address that the application connects to: the ClusterIP if the connection is redirected, or else the
	// endpoint that kube-proxy would choose. If it is empty, no call is made.
	to   string
	code codes.Code
	says string // part of the first line
	do   string // part of the advice
}

func callByMistake(c *testbed.Caller, m mistake) error {
	c.T.Helper()
	return c.Dial(m.to, m.authority).Invoke(testbed.WithTimeout(c.T), m.path, &wrapperspb.StringValue{}, &emptypb.Empty{})
}

// checkExplained waits until a call from the pod gets the code of the mistake, and explain call
// names the same code and the mistake.
func checkExplained(c *testbed.Caller, a *testbed.Agent, m mistake) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		if m.to != "" {
			if err := callByMistake(c, m); status.Code(err) != m.code {
				return fmt.Errorf("the call gets %w, want %s", err, m.code)
			}
		}
		line, e, err := explainCall(a, explainedFault{from: "prod/" + c.ID, authority: m.authority, path: m.path})
		if err != nil || e.Code != CodeName(m.code) || !strings.Contains(line, m.says) || !strings.Contains(e.Do, m.do) {
			return fmt.Errorf("explain call says %s, %v\ndo: %s\nwant %s with %q, do %q", line, err, e.Do, CodeName(m.code), m.says, m.do)
		}
		return nil
	})
}

// addTLSPod adds a pod whose port speaks TLS.
func addTLSPod(n *testbed.RedirectNode, id, addr string) *corev1.Pod {
	n.T.Helper()
	n.Network.Claim(n.T, addr)
	if err := n.Network.Do(func() error {
		l, err := net.Listen("tcp", addr+":50051")
		if err != nil {
			return err
		}
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.Listener.Close()
		s.Listener, s.TLS = l, &tls.Config{NextProtos: []string{"h2"}}
		s.StartTLS()
		n.T.Cleanup(s.Close)
		return nil
	}); err != nil {
		n.T.Fatal(err)
	}
	return n.Add(testbed.NewPod(id, addr, 50051))
}

// addBrokenPod adds a pod that is not ready and has no server. Its container has the given
// state.
func addBrokenPod(n *testbed.RedirectNode, id, addr string, state corev1.ContainerStatus) *corev1.Pod {
	n.Network.Claim(n.T, addr)
	p := n.Add(testbed.NewPod(id, addr, 50051))
	testbed.SetNotReady(p)
	state.Name = "app"
	p.Status.ContainerStatuses = []corev1.ContainerStatus{state}
	return p
}

func TestExplainCallNamesCommonMistakes(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	fine := n.StartHostServer("fine-1-a", "10.77.5.1:50051", "shop.Fine")
	n.AddService("fine", []string{"10.96.0.1"}, n.Add(testbed.NewPod("fine-1-a", "10.77.5.1", 50051)))
	n.AddService("target", []string{"10.96.0.2"}, n.ServeAt("target-1-a", "10.77.5.2", "shop.Target"))
	for _, o := range n.Objects {
		if s, ok := o.(*discoveryv1.EndpointSlice); ok && strings.HasPrefix(s.Name, "target-") {
			s.Ports[0].Port = testbed.Ptr(int32(50059))
		}
	}
	n.AddService("crash", []string{"10.96.0.3"}, addBrokenPod(n, "crash-1-a", "10.77.5.3", corev1.ContainerStatus{
		State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}},
	}))
	probed := addBrokenPod(n, "probe-1-a", "10.77.5.4", corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}})
	probed.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: 50051}}}
	n.AddService("probe", []string{"10.96.0.4"}, probed)
	n.AddService("zero", []string{"10.96.0.5"})
	cart := n.ServeAt("cart-1-a", "10.77.5.6", "shop.Cart")
	cart.Labels["app"] = "cart"
	n.AddService("chart", []string{"10.96.0.6"}) // selects app=chart
	n.ServeAt("dump-1-a", "10.77.5.9", "shop.Dump").Labels["app"] = "dump"
	n.AddService("dump", []string{"10.96.0.9"}) // as in a dump without EndpointSlices
	n.StartHostServer("loop", "127.0.0.1:50051", "shop.Loop")
	n.Network.Claim(t, "10.77.5.7")
	n.AddService("loop", []string{"10.96.0.7"}, n.Add(testbed.NewPod("loop-1-a", "10.77.5.7", 50051)))
	n.AddService("tls", []string{"10.96.0.8"}, addTLSPod(n, "tls-1-a", "10.77.5.8"))

	with, without := n.NewCaller("with-1-a", "10.77.6.1"), n.NewCaller("without-1-a", "10.77.6.2")
	a := n.StartRedirectingAgent()
	with.StartSidecar()
	mistakes := []mistake{
		{"targetPort", "target:80", "/shop.Target/Say", "10.77.5.2:50059", codes.Unavailable, "connections to port 50059 of pod prod/target-1-a (10.77.5.2) are refused (", "correct the targetPort of Service prod/target"},
		{"port", "fine:81", "/shop.Fine/Say", "", codes.Unavailable, "Service prod/fine has no TCP port 81 (available ports: 80)", "dial fine:80"},
		{"crashing pod", "crash:80", "/shop.Crash/Say", "10.77.5.3:50051", codes.Unavailable, "is not ready: container app is in CrashLoopBackOff, exited with code 3", "kubectl -n prod logs crash-1-a -c app --previous"},
		{"pod that is never ready", "probe:80", "/shop.Probe/Say", "10.77.5.4:50051", codes.Unavailable, "is not ready: the readiness probe of container app (grpc, port 50051) is failing", "kubectl -n prod describe pod probe-1-a"},
		{"no replicas", "zero:80", "/shop.Zero/Say", "", codes.Unavailable, "Service prod/zero has no endpoints: no pod matches the selector app=zero", "scale up the workload"},
		{"no such Service", "fin:80", "/shop.Fine/Say", "", codes.Unavailable, "has this name; did you mean fine:80?", "dial fine:80"},
		{"selector", "chart:80", "/shop.Cart/Say", "", codes.Unavailable, "no pod matches the selector app=chart; pod cart-1-a has app=cart", "kubectl -n prod edit service chart"},
		{"no EndpointSlice", "dump:80", "/shop.Dump/Say", "", codes.Unavailable, "its EndpointSlices are empty, although pod dump-1-a matches its selector", "get endpointslices"},
		{"server on loopback", "loop:80", "/shop.Loop/Say", "10.77.5.7:50051", codes.Unavailable, "connections to port 50051 of pod prod/loop-1-a (10.77.5.7) are refused", "listen on 0.0.0.0:50051"},
		// The call is not redirected, so it works if the application uses TLS.
		{"TLS", "tls:80", "/shop.Secret/Say", "", codes.OK, "port 50051 of pod prod/tls-1-a expects TLS", "use TLS credentials"},
		{"gRPC service", "fine:80", "/shop.Fin/Say", "", codes.Unimplemented, "shop.Fin", "call"},
		{"method", "fine:80", "/shop.Fine/Nothing", "", codes.Unimplemented, "do not implement method Nothing of shop.Fine (available: Chat; Say; Watch)", "call one of the available methods"},
		{"none", "fine:80", "/shop.Fine/Say", "", codes.OK, "routed to 1 endpoint of port 80 of Service prod/fine", ""},
	}
	for _, m := range mistakes {
		for _, c := range []*testbed.Caller{with, without} {
			m := m
			t.Run(m.name+" "+c.ID, func(t *testing.T) {
				if m.to == "" && m.authority == "fine:80" {
					m.to = map[*testbed.Caller]string{with: "10.96.0.1:80", without: "10.77.5.1:50051"}[c]
				}
				was := c.T
				c.T = t
				defer func() { c.T = was }()
				checkExplained(c, a, m)
			})
		}
	}
	t.Run("what the sidecar uses", func(t *testing.T) {
		_, e, err := explainCall(a, explainedFault{from: "prod/with-1-a", authority: "fine:80", path: "/shop.Fine/Say"})
		if err != nil || !strings.HasPrefix(e.Cluster, "to/127.") || strings.Count(e.Cluster, "/") != 1 {
			t.Errorf("the cluster is %q, %v", e.Cluster, err)
		}
		if held := fmt.Sprintf("cluster of %s: acknowledged at ", e.Cluster); !strings.Contains(fmt.Sprint(e.Facts), held) {
			t.Errorf("no fact says %q: %v", held, e.Facts)
		}
		if err := callByMistake(with, mistake{authority: "fine:80", path: "/shop.Fine/Say", to: "10.96.0.1:80"}); err != nil {
			t.Error(err)
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			for _, p := range testbed.Query[[]agent.ProxyView](t, a, "proxies") {
				if p.ID == "prod/with-1-a" && p.Calls.State == agent.CallsRedirected {
					return nil
				}
			}
			return fmt.Errorf("proxies: %s", a.Run("proxies"))
		})
	})
	// The explanation follows the latest connection, not earlier ones.
	t.Run("server that ends and comes back", func(t *testing.T) {
		ended := mistake{"", "fine:80", "/shop.Fine/Say", "10.96.0.1:80", codes.Unavailable, "connections to port 50051 of pod prod/fine-1-a (10.77.5.1) are refused (", "0.0.0.0:50051"}
		again := mistake{"", "fine:80", "/shop.Fine/Say", "10.96.0.1:80", codes.OK, "routed to 1 endpoint of port 80 of Service prod/fine", ""}
		fine.Stop()
		checkExplained(with, a, ended)
		if err := n.Network.Do(func() error {
			s, err := demo.StartSample("fine-1-a", "10.77.5.1:50051", []string{"shop.Fine"})
			if err == nil {
				t.Cleanup(s.Stop)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		checkExplained(with, a, again)
	})
}

// The proxies command shows a sidecar that gets none of the application's calls, with the
// reason.
func TestSidecarWithoutCallsIsShown(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	s.AddWiredPod(w, "prod", "web-1-a", "10.77.12.2", "shop.Web")
	s.Network.Claim(t, "10.77.12.3")
	testbed.ServeInNetwork(t, s.Network, "cart-1-a", "10.77.12.3:50051", "shop.Cart")
	w.Objects = testbed.NewService("cart", 1, "grpc", w.Add(testbed.NewPod("cart-1-a", "10.77.12.3", 50051)))
	hosted := w.Add(testbed.NewPod("hosted-1-a", testbed.NextAddr(), 50051))
	hosted.Spec.HostNetwork = true
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	connect := func(id string, meta map[string]any) *testbed.ADSClient {
		md, err := structpb.NewStruct(meta)
		if err != nil {
			t.Fatal(err)
		}
		c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: id, Metadata: md}})
		c.MustSubscribe(xds.Listener)
		c.MustSubscribe(xds.Cluster)
		return c
	}
	injected := map[string]any{"fingerpost.dev/clusters": "on-demand", "fingerpost.dev/redirect": "true"}
	web := connect("prod/web-1-a", injected)
	connect("prod/hosted-1-a", injected)
	connect("prod/old", nil)
	const off = "redirection is off: switched off (--redirect is not set)"
	waitCallStates := func(want map[string]string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			got := map[string]string{}
			for _, p := range testbed.Query[[]agent.ProxyView](t, a, "proxies") {
				got[p.ID] = p.Calls.State + ": " + p.Calls.Reason
			}
			for id, text := range want {
				if !strings.HasPrefix(got[id], text) {
					return fmt.Errorf("%s is %q, want %q", id, got[id], text)
				}
			}
			return nil
		})
	}
	waitCallStates(map[string]string{
		"prod/web-1-a": "none: " + off, "prod/hosted-1-a": "none: the pod uses the host network",
		"prod/old": "unknown: the sidecar's clusters were preloaded",
	})
	if out := a.Run("proxies"); !strings.Contains(out, "CALLS") || !strings.Contains(out, "no calls: "+off) {
		t.Errorf("proxies:\n%s", out)
	}
	if out := a.Run("status", "-o", "wide"); !strings.Contains(out, "2 sidecars without calls: ") {
		t.Errorf("status:\n%s", out)
	}
	waitExplained := func(want string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			line, _, err := explainCall(a, explainedFault{from: "prod/web-1-a", authority: "cart:80", path: "/shop.Cart/Say"})
			if err != nil || !strings.Contains(line, want) {
				return fmt.Errorf("explain call says %s, %v; want %q", line, err, want)
			}
			return nil
		})
	}
	waitExplained("OK: the call bypasses the sidecar: " + off + "; routed to 1 endpoint of port 80 of Service prod/cart")
	// If the application calls the sidecar's own address, the sidecar requests a cluster.
	web.MustSubscribe(xds.Cluster, "at/cart/shop.Cart")
	waitCallStates(map[string]string{"prod/web-1-a": "dialled: calls to the sidecar's own address requested 1 cluster"})
	waitExplained("OK: routed to 1 endpoint of port 80 of Service prod/cart")
	if out := a.Run("status", "-o", "wide"); !strings.Contains(out, "1 sidecar without calls: the pod uses the host network") {
		t.Errorf("status:\n%s", out)
	}
}
