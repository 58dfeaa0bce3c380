//go:build integration

package sidecars_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	slowService = "shop.Slow"
	// hangHeader marks a call that a hangingServer never responds to.
	hangHeader = "x-hang"
)

// hangingServer leaves it to gRPC to end calls, which resets their streams when their deadline expires.
type hangingServer struct {
	t      *testing.T
	onHang atomic.Pointer[func()] // called when a call begins to hang
}

func (s *hangingServer) option() grpc.ServerOption {
	return grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if len(metadata.ValueFromIncomingContext(ctx, hangHeader)) == 0 {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) > time.Hour || time.Until(deadline) < 59*time.Minute {
				return nil, status.Errorf(codes.OutOfRange, "the deadline is %s, want one in an hour", deadline)
			}
			return next(ctx, req)
		}
		if f := s.onHang.Load(); f != nil {
			(*f)()
		}
		<-s.t.Context().Done()
		return nil, ctx.Err()
	})
}

// streamOption makes streams hang after their first message.
func (s *hangingServer) streamOption() grpc.ServerOption {
	return grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		err := next(srv, stream)
		if strings.HasPrefix(info.FullMethod, "/"+slowService+"/") {
			<-s.t.Context().Done()
		}
		return err
	})
}

// deadlinePath is one way from a client to a hangingServer.
type deadlinePath struct {
	network   *harness.Network // the client's network; nil for the test's own
	address   string
	authority string
}

// call makes a call from a client that sends a deadline and does not enforce it, so that the client's timer cannot hide
// a wrong status. It returns the status and its message.
func (p *deadlinePath) call(t *testing.T, client *http.Client, hang bool, timeout string) (string, string) {
	url, empty := "http://"+p.address+"/"+slowService+"/Say", strings.NewReader("\x00\x00\x00\x00\x00")
	req, err := http.NewRequestWithContext(testbed.WithTimeout(t), http.MethodPost, url, empty)
	if err != nil {
		return "error", err.Error()
	}
	req.Host = p.authority
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Grpc-Timeout": {timeout}}
	if hang {
		req.Header.Set(hangHeader, "true")
	}
	resp, err := client.Do(req)
	if err != nil {
		return "error", err.Error()
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return cmp.Or(resp.Header.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Status")), resp.Header.Get("Grpc-Message")
}

// connect returns a client whose calls reach the server with their deadline.
func (p *deadlinePath) connect(t *testing.T) *http.Client {
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		// Until the ClusterIP is redirected, a dial hangs. Leave time to retry.
		ctx, cancel := context.WithTimeout(ctx, testbed.Timeout/6)
		defer cancel()
		return p.network.Dial(ctx, network, addr)
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	client := &http.Client{Transport: transport}
	rig.Eventually(t, testbed.Timeout, func() error {
		if code, message := p.call(t, client, false, "1H"); code != "0" {
			return fmt.Errorf("status %s: %s", code, message)
		}
		return nil
	})
	return client
}

// checkCalls verifies that 300 concurrent calls fail with DEADLINE_EXCEEDED if the server's timer expires first.
func (p *deadlinePath) checkCalls(t *testing.T) {
	client := p.connect(t)
	timeouts := []string{"30m", "29999u", "29999999n"}
	var calls sync.WaitGroup
	var mu sync.Mutex
	wrong := map[string]int{}
	for i := range 300 {
		calls.Go(func() {
			code, message := p.call(t, client, true, timeouts[i%len(timeouts)])
			if code != fmt.Sprint(int(codes.DeadlineExceeded)) {
				mu.Lock()
				defer mu.Unlock()
				wrong[code+" "+message]++
			}
		})
	}
	calls.Wait()
	for result, n := range wrong {
		t.Errorf("%d calls ended with status %s", n, result)
	}
}

func (p *deadlinePath) check(t *testing.T) {
	p.checkCalls(t)
	p.checkStreams(t)
}

// checkStreams verifies that streams which reach their deadline after a message end with DEADLINE_EXCEEDED, even if the
// server's reset arrives before the client's own timer expires.
func (p *deadlinePath) checkStreams(t *testing.T) {
	const clients, streams = 5, 20
	conn := testbed.DialFrom(t, p.network, p.address, grpc.WithAuthority(p.authority))
	defer conn.Close()
	var calls sync.WaitGroup
	for range clients {
		calls.Go(func() {
			for range streams {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				stream, err := demo.Chat(ctx, conn, slowService)
				if err == nil {
					_, err = stream.Ask("first")
				}
				if err == nil {
					err = stream.RecvMsg(&emptypb.Empty{})
				}
				cancel()
				if status.Code(err) != codes.DeadlineExceeded {
					t.Errorf("a stream ended with %v", err)
				}
			}
		})
	}
	calls.Wait()
}

// deadlineServices are the Services in front of a hangingServer, with the rule of their HTTPRoute or a pod annotation.
var deadlineServices = []struct{ name, rule, retryOn string }{
	{name: "plain"},
	{name: "retried", retryOn: "reset,unavailable"},
	{name: "routed", rule: "    timeouts: {backendRequest: 1m}\n"},
	{name: "timed", rule: "    timeouts: {request: 1m}\n"},
}

// annotateHangingPod turns outlier detection off. Envoy counts a burst of resets as connection failures, and would send
// later calls to the ClusterIP, which has no kube-proxy here.
func annotateHangingPod(pod *corev1.Pod, retryOn string) {
	pod.Annotations = map[string]string{annotations.OutlierDetection: "off"}
	if retryOn != "" {
		pod.Annotations[annotations.RetryOn] = retryOn
	}
}

func deadlineRoute(t *testing.T, service, rule string) any {
	return testbed.NewRoute(t, "HTTPRoute", "prod", service, service, "  - backendRefs: [{name: "+service+", port: 80}]\n"+rule)
}

func TestCallsPastTheirDeadlineEndDeadlineExceeded(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewRouteNode(t)
	for _, s := range deadlineServices {
		pod, _ := n.Serve(s.name+"-1-a", []string{slowService}, server.option(), server.streamOption())
		annotateHangingPod(pod, s.retryOn)
		n.AddService(s.name, pod)
		if s.rule != "" {
			n.RouteObjects[s.name] = deadlineRoute(t, s.name, s.rule)
		}
	}
	AddCaller(n.Manifest, "web-1-a", "10.9.9.9", "")
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	address := fmt.Sprint("127.0.0.1:", n.EgressPort)
	for _, s := range deadlineServices {
		p := &deadlinePath{address: address, authority: s.name + ":80"}
		t.Run(s.name, p.check)
	}
	waitCountedAsDeadlines(t, n.Agent, len(deadlineServices)*380)
}

// waitCountedAsDeadlines waits until the call metrics have at least that many calls that exceeded their deadline. It
// does not require all of them, because a call that a busy client sent late looks canceled.
func waitCountedAsDeadlines(t *testing.T, a *testbed.Agent, atLeast int) {
	rig.Eventually(t, testbed.Timeout, func() error {
		var reports []callstats.Report
		if _, text, err := a.Get("/calls"); err != nil || json.Unmarshal([]byte(text), &reports) != nil || len(reports) != 1 {
			return fmt.Errorf("/calls: %q, %v", text, err)
		}
		totals := map[string]int{}
		for _, row := range reports[0].Rows {
			for _, o := range row.Outcomes {
				totals[o.Status] += int(o.Total)
			}
		}
		if totals[callstats.StatusDeadlineExceeded] < atLeast || totals[callstats.StatusUnknown] > 0 {
			return fmt.Errorf("the calls are counted as %v", totals)
		}
		t.Log(totals)
		return nil
	})
}

func TestRedirectedCallsPastTheirDeadlineEndDeadlineExceeded(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewRedirectNode(t)
	for i, s := range deadlineServices {
		ip := fmt.Sprint("10.77.5.", i+1)
		n.Network.Claim(t, ip)
		err := n.Network.Do(func() error {
			sample, err := demo.StartSample(s.name, ip+":50051", []string{slowService}, server.option(), server.streamOption())
			if err == nil {
				t.Cleanup(sample.Stop)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		pod := n.Add(testbed.NewPod(s.name+"-1-a", ip, 50051))
		annotateHangingPod(pod, s.retryOn)
		n.AddService(s.name, []string{fmt.Sprint("10.96.0.", i+10)}, pod)
		if s.rule != "" {
			n.Objects = append(n.Objects, deadlineRoute(t, s.name, s.rule))
		}
	}
	c := n.NewCaller("web-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	for i, s := range deadlineServices {
		p := &deadlinePath{network: c.Network, address: fmt.Sprintf("10.96.0.%d:80", i+10)}
		t.Run(s.name, p.check)
	}
}

// With mTLS it is the server's sidecar that receives the reset.
func TestTLSCallsPastTheirDeadlineEndDeadlineExceeded(t *testing.T) {
	api, crds := harness.SharedAPIServer(t), harness.GatewayCRDs(t)
	api.InstallCRDs(t, crds...)
	t.Cleanup(func() { api.RemoveCRDs(t, crds...) })
	server := &hangingServer{t: t}
	n := testbed.NewTLSNode(t, nil)
	callee := n.NewPod("slow-1-a", mtls.Strict, func(p *corev1.Pod) { annotateHangingPod(p, "") })
	callee.StartSidecar().Serve(slowService, server.option(), server.streamOption())
	caller := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	p := &deadlinePath{network: caller.Network, address: n.AddService("slow", callee)}
	t.Run("plain", p.check)

	route := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: slow}
spec:
  parentRefs: [{group: "", kind: Service, name: slow, port: 80}]
  rules: [{backendRefs: [{name: slow, port: 80}], timeouts: {request: 77s}}]
`), route); err != nil {
		t.Fatal(err)
	}
	routes := api.Dynamic(t).Resource(route.GroupVersionKind().GroupVersion().WithResource("httproutes"))
	if _, err := routes.Namespace(n.API.NS).Create(t.Context(), route, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		for name, config := range caller.Sidecar.ConfigDump() {
			if strings.HasPrefix(name, "dynamic_route_configs capture") && strings.Contains(config, `"77s"`) {
				return nil
			}
		}
		return errors.New("the caller's sidecar does not have the route")
	})
	t.Run("timed", p.check)
}

// The route tables of these sidecars replace the status instead.
func TestCallsWithoutTheModuleEndDeadlineExceeded(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewTLSNode(t, nil)
	for _, mode := range []string{mtls.Disabled, mtls.Strict} {
		callee := n.NewPod(mode+"-1-a", mode, func(p *corev1.Pod) { annotateHangingPod(p, "") })
		caller := n.NewPod(mode+"web-1-a", mode)
		callee.DisableModule()
		caller.DisableModule()
		callee.StartSidecar().Serve(slowService, server.option(), server.streamOption())
		p := &deadlinePath{network: caller.StartSidecar().Network, address: n.AddService(mode, callee)}
		t.Run(mode, p.checkCalls)
	}
}

func TestServerFailureBeforeTheDeadlineEndsUnavailable(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewRouteNode(t)
	pod, sample := n.Serve("plain-1-a", []string{slowService}, server.option())
	n.AddService("plain", pod)
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	p := &deadlinePath{address: fmt.Sprint("127.0.0.1:", n.EgressPort), authority: "plain:80"}
	client := p.connect(t)
	server.onHang.Store(new(func() { go sample.Stop() }))
	// All but the first call find no server, which is a failure before the deadline too.
	for _, timeout := range []string{"1H", "2M", "99S", "99000m", "99000000u", "invalid"} {
		if code, message := p.call(t, client, true, timeout); code != fmt.Sprint(int(codes.Unavailable)) {
			t.Errorf("grpc-timeout %s: status %s: %s", timeout, code, message)
		}
	}
}
