package sidecars_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	slowService = "shop.Slow"
	// hangHeader names a call that a hangingServer never answers.
	hangHeader = "x-hang"
)

// hangingServer leaves it to gRPC to end calls, which resets their streams when their deadline expires.
type hangingServer struct {
	t       *testing.T
	watched sync.Map // by the value of hangHeader: func(context.Context), called when the call arrives
}

func (s *hangingServer) option() grpc.ServerOption {
	return grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if len(metadata.ValueFromIncomingContext(ctx, hangHeader)) == 0 {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) > time.Hour || time.Until(deadline) < 59*time.Minute {
				return nil, status.Errorf(codes.OutOfRange, "the deadline is %s, want one in an hour", deadline)
			}
			return next(ctx, req)
		}
		<-s.t.Context().Done()
		return nil, ctx.Err()
	})
}

// tapOption passes calls to their watchers as soon as their headers arrive.
func (s *hangingServer) tapOption() grpc.ServerOption {
	return grpc.InTapHandle(func(ctx context.Context, _ *tap.Info) (context.Context, error) {
		for _, name := range metadata.ValueFromIncomingContext(ctx, hangHeader) {
			if watch, ok := s.watched.LoadAndDelete(name); ok {
				watch.(func(context.Context))(ctx)
			}
		}
		return ctx, nil
	})
}

// deadlinePath is one way from a client to a hangingServer.
type deadlinePath struct {
	server    *hangingServer
	network   *harness.Network // of the client; nil for that of the test
	address   string
	authority string
	sidecar   *harness.Envoy // of the client
}

// call makes a call from a client that sends a deadline and does not enforce it, so that the client's timer cannot hide
// a wrong status. It returns the status and its message.
func (p *deadlinePath) call(t *testing.T, client *http.Client, name, timeout string) (string, string) {
	url, empty := "http://"+p.address+"/"+slowService+"/Say", strings.NewReader("\x00\x00\x00\x00\x00")
	req, err := http.NewRequestWithContext(testbed.WithTimeout(t), http.MethodPost, url, empty)
	if err != nil {
		return "error", err.Error()
	}
	req.Host = p.authority
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Grpc-Timeout": {timeout}}
	if name != "" {
		req.Header.Set(hangHeader, name)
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
	transport := &http.Transport{Protocols: &http.Protocols{}, DialContext: p.network.Dial}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	client := &http.Client{Transport: transport}
	harness.Eventually(t, testbed.Timeout, func() error {
		if code, message := p.call(t, client, "", "1H"); code != "0" {
			return fmt.Errorf("status %s: %s", code, message)
		}
		return nil
	})
	return client
}

// check requires DEADLINE_EXCEEDED of every call, whichever timer expires first.
func (p *deadlinePath) check(t *testing.T) {
	client := p.connect(t)
	deadlineExceeded := fmt.Sprint(int(codes.DeadlineExceeded))

	t.Run("300 calls", func(t *testing.T) {
		timeouts := []string{"30m", "29999u", "29999999n"}
		var calls sync.WaitGroup
		var mu sync.Mutex
		wrong := map[string]int{}
		for i := range 300 {
			calls.Go(func() {
				if code, message := p.call(t, client, "many", timeouts[i%len(timeouts)]); code != deadlineExceeded {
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
	})

	// A sidecar that gets no CPU time finds the server's reset and its own expired timer at the same time.
	t.Run("stalled sidecar", func(t *testing.T) {
		signal := func(s syscall.Signal) {
			if err := syscall.Kill(p.sidecar.Pid(), s); err != nil {
				t.Error(err)
			}
		}
		resumed := make(chan struct{})
		p.server.watched.Store(t.Name(), func(ctx context.Context) {
			deadline, _ := ctx.Deadline()
			signal(syscall.SIGSTOP)
			// The margin is for the reset to reach the sidecar's socket. The status must not depend on it.
			time.AfterFunc(time.Until(deadline)+50*time.Millisecond, func() {
				signal(syscall.SIGCONT)
				close(resumed)
			})
		})
		harness.Eventually(t, testbed.Timeout, func() error {
			if code, message := p.call(t, client, t.Name(), "1S"); code != deadlineExceeded {
				t.Errorf("status %s: %s", code, message)
			}
			if _, waits := p.server.watched.Load(t.Name()); waits {
				return errors.New("the call did not reach the server before its deadline")
			}
			return nil
		})
		<-resumed
	})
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
		pod, _ := n.Serve(s.name+"-1-a", []string{slowService}, server.option(), server.tapOption())
		annotateHangingPod(pod, s.retryOn)
		n.AddService(s.name, pod)
		if s.rule != "" {
			n.RouteObjects[s.name] = deadlineRoute(t, s.name, s.rule)
		}
	}
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	address := fmt.Sprint("127.0.0.1:", n.EgressPort)
	for _, s := range deadlineServices {
		p := &deadlinePath{server: server, address: address, authority: s.name + ":80", sidecar: sidecar.Envoy}
		t.Run(s.name, p.check)
	}
}

func TestRedirectedCallsPastTheirDeadlineEndDeadlineExceeded(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewRedirectNode(t)
	for i, s := range deadlineServices {
		ip := fmt.Sprint("10.77.5.", i+1)
		n.Network.Claim(t, ip)
		err := n.Network.Do(func() error {
			sample, err := demo.StartSample(s.name, ip+":50051", []string{slowService}, server.option(), server.tapOption())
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
		p := &deadlinePath{server: server, network: c.Network, address: fmt.Sprintf("10.96.0.%d:80", i+10), sidecar: c.Envoy}
		t.Run(s.name, p.check)
	}
}

// With mTLS it is the server's sidecar that receives the reset.
func TestTLSCallsPastTheirDeadlineEndDeadlineExceeded(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewTLSNode(t, nil)
	callee := n.NewPod("slow-1-a", mtls.Strict, func(p *corev1.Pod) { annotateHangingPod(p, "") })
	callee.StartSidecar().Serve(slowService, server.option(), server.tapOption())
	caller := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	p := &deadlinePath{server: server, network: caller.Network, address: n.AddService("slow", callee), sidecar: caller.Sidecar.Envoy}
	p.check(t)
}

func TestServerFailureBeforeTheDeadlineEndsUnavailable(t *testing.T) {
	server := &hangingServer{t: t}
	n := testbed.NewRouteNode(t)
	pod, sample := n.Serve("plain-1-a", []string{slowService}, server.option(), server.tapOption())
	n.AddService("plain", pod)
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	p := &deadlinePath{server: server, address: fmt.Sprint("127.0.0.1:", n.EgressPort), authority: "plain:80"}
	client := p.connect(t)
	server.watched.Store("crash", func(context.Context) { go sample.Stop() })
	// All but the first call find no server, which is a failure before the deadline too.
	for _, timeout := range []string{"1H", "2M", "99S", "99000m", "99000000u", "invalid"} {
		if code, message := p.call(t, client, "crash", timeout); code != fmt.Sprint(int(codes.Unavailable)) {
			t.Errorf("grpc-timeout %s: status %s: %s", timeout, code, message)
		}
	}
}
