//go:build integration

package scale_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const concurrentCalls = 200

// callKind is a kind of gRPC call. Its Service's rule sends it to another Service, unless it has a timeout.
type callKind struct {
	messages, bytes int
	isBidi          bool
	header, timeout string
}

var callKinds = map[string]callKind{
	"unary":            {messages: 1},
	"client-streaming": {messages: 5},
	"bidirectional":    {messages: 1, isBidi: true},
	"large":            {messages: 1, bytes: 1 << 20},
	"header":           {messages: 1, header: "x-canary"},
	"timeout":          {messages: 1, header: hangHeader, timeout: "200ms"},
}

func (k callKind) rule(backend *fakecluster.Service) object {
	rule := object{"backendRefs": []object{backend.Ref()}}
	if k.header != "" {
		rule["matches"] = []object{{"headers": []object{{"name": k.header, "value": "true"}}}}
	}
	if k.timeout != "" {
		rule["timeouts"] = object{"request": k.timeout}
	}
	return rule
}

// check makes a call, and returns an error unless it has obeyed the rule.
func (k callKind) check(t *testing.T, conn *grpc.ClientConn, backend *fakecluster.Service) error {
	ctx := testbed.WithTimeout(t)
	if k.header != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, k.header, "true")
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+fakecluster.GRPCService+"/M0")
	if err != nil {
		return err
	}
	for range k.messages {
		_ = stream.SendMsg(wrapperspb.String(strings.Repeat("x", k.bytes))) // RecvMsg returns any error
	}
	if !k.isBidi {
		_ = stream.CloseSend()
	}
	var out wrapperspb.StringValue
	err = stream.RecvMsg(&out)
	switch {
	case k.timeout != "" && strings.Contains(status.Convert(err).Message(), "upstream request timeout"):
		return nil
	case err != nil:
		return err
	case out.GetValue() != backend.Pods[0].IP:
		return fmt.Errorf("the call reached %s", out.GetValue())
	}
	if err := stream.RecvMsg(&out); !errors.Is(err, io.EOF) {
		return fmt.Errorf("the call ended with %w", err)
	}
	return nil
}

func concurrently(call func() error) error {
	var calls errgroup.Group
	for range concurrentCalls {
		calls.Go(call)
	}
	return calls.Wait()
}

func TestConcurrentFirstCallsObeyTheirRulesAndCountOnce(t *testing.T) {
	for _, envoy := range []string{"envoy", tools.Envoy137, tools.Envoy138, tools.Envoy139} {
		for way, dial := range ways {
			t.Run(envoy+"/"+way, func(t *testing.T) {
				n := newNode(t)
				fixture.SetEnvoy(n.Node, envoy)
				n.serve("")
				n.addUnrelated(manyRoutes, 1, manyRoutes)
				backend, parents := n.cluster.AddService("other", "backend", 1), map[string]*fakecluster.Service{}
				for name, kind := range callKinds {
					parents[name] = n.cluster.AddService("other", name, 1)
					parents[name].RouteAs("httproutes", kind.rule(backend))
				}
				n.start()
				c := n.addWeb()
				for name, kind := range callKinds {
					conn := dial(c, parents[name])
					if err := concurrently(func() error { return kind.check(t, conn, backend) }); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
				rig.Eventually(t, testbed.Timeout, func() error {
					// An Envoy that counts calls by access log drops entries in a burst, also with preloaded routes.
					made, dropped := float64(concurrentCalls*len(callKinds)), 0.0
					if envoy != "envoy" {
						dropped = stat(t, c.Envoy, "access_logs.grpc_access_log.logs_dropped")
					}
					if got, _ := n.sum("grpc_client_calls_total"); got > made || got < made-dropped {
						return fmt.Errorf("the agent has counted %v calls: %q", got, n.series("grpc_client_calls_total"))
					}
					return nil
				})
				tapped, _, _ := testbed.RunCommand(t, "tap", "--failed", "-A", "--since=1m", "--watch=false", "--admin-socket", n.AdminSocket)
				if !strings.Contains(tapped, "route timeout") || strings.Contains(tapped, "127.0.0.1:") {
					t.Errorf("tap must show the timeouts, and no first pass:\n%s", tapped)
				}
			})
		}
	}
}

func TestConcurrentFirstHTTPRequestsObeyTheirRules(t *testing.T) {
	n := newNode(t)
	n.serveHTTP(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		local := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		fmt.Fprint(w, local.IP, " ", r.Proto, " ", len(r.Header))
	}))
	n.addUnrelated(manyRoutes, 1, manyRoutes)
	add := func(name string) *fakecluster.Service {
		return n.cluster.AddService("other", name, 1, func(s *fakecluster.Service) { s.PortName, s.Port, s.Annotations = "http", 8080, nil })
	}
	backend, redirected, explicit := add("backend"), add("redirected"), add("explicit")
	for _, s := range []*fakecluster.Service{redirected, explicit} {
		s.Route(object{"backendRefs": []object{backend.Ref()}})
	}
	n.start()
	c := n.addWeb()
	c.dial(redirected)
	web := &http.Client{Transport: &http.Transport{DialContext: c.Network.Dial, DisableCompression: true}}
	defer web.CloseIdleConnections()
	for s, address := range map[*fakecluster.Service]string{redirected: redirected.Address(), explicit: fmt.Sprint("127.0.0.1:", n.EgressPort)} {
		get := func() (string, error) {
			request, _ := http.NewRequestWithContext(testbed.WithTimeout(t), http.MethodGet, "http://"+address, nil)
			request.Host = s.Authority()
			response, err := web.Do(request)
			if err != nil {
				return "", err
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			return string(body), err
		}
		first := make(chan string, concurrentCalls)
		must(t, concurrently(func() error {
			body, err := get()
			first <- body
			return err
		}))
		later, err := get()
		must(t, err)
		for range concurrentCalls {
			if got := <-first; got != later || !strings.HasPrefix(got, backend.Pods[0].IP+" HTTP/1.1") {
				t.Fatalf("%s: a first request got %q, and a later one %q", s.Name, got, later)
			}
		}
	}
}

func TestRoutesComeAndGoUnderLoad(t *testing.T) {
	n, routed := newCanaryNode(t)
	conn := n.addWeb().dial(routed.parent)
	answered, stop := testbed.RepeatCall(t, func(int64) error { return callsOn(conn)() })
	for range 5 {
		for _, backend := range []*fakecluster.Service{routed.parent, routed.next} {
			if backend == routed.parent {
				routed.parent.Unroute()
			} else {
				routed.parent.Route(object{"backendRefs": []object{backend.Ref()}})
			}
			rig.Until(t, testbed.Timeout, "the change applies", func() bool { return mustCall(t, conn, 10)[backend.Pods[0].IP] == 10 })
			testbed.WaitMoreCalls(t, answered)
		}
	}
	stop()
}

var listenerVersions = regexp.MustCompile(`"last_updated": "[^"]*"`)

func TestUpgradeAndRollbackWithManyRoutesFailNoCall(t *testing.T) {
	const routes = 500
	n := newNode(t)
	n.serve("")
	backend := n.cluster.AddService("shop", "backend", 1)
	var own *fakecluster.Service
	for i := range routes - 1 {
		own = n.cluster.AddService("shop", fmt.Sprint("app-", i), 1).Route(object{"backendRefs": []object{backend.Ref()}})
	}
	foreignBackend := n.cluster.AddService("other", "backend", 1)
	foreign := n.cluster.AddService("other", "cart", 1).Route(object{"backendRefs": []object{foreignBackend.Ref()}})
	n.addUnrelated(manyRoutes, 1, manyRoutes)
	previous := harness.Release(t, tools.LatestRelease)
	n.program = previous
	n.start()
	c := n.addWeb()
	var callers []func() int64
	for parent, want := range map[*fakecluster.Service]*fakecluster.Service{own: backend, foreign: foreignBackend} {
		for _, dial := range ways {
			conn := dial(c, parent)
			answered, stop := testbed.RepeatCall(t, func(int64) error { return callKinds["unary"].check(t, conn, want) })
			defer stop()
			testbed.WaitMoreCalls(t, answered)
			callers = append(callers, answered)
		}
	}
	listeners := func() string {
		return fmt.Sprint(listenerVersions.FindAllString(c.Envoy.Admin(t, "/config_dump?resource=dynamic_listeners"), -1))
	}
	before := listeners()
	for _, program := range []string{testbed.Program, testbed.Program, previous} {
		n.program = program
		n.start()
		rig.Until(t, testbed.Timeout, "the sidecar is connected", func() bool { return n.agent.Status().Proxies > 0 })
		time.Sleep(time.Second) // for the updates that follow
		for _, answered := range callers {
			testbed.WaitMoreCalls(t, answered)
		}
	}
	if after := listeners(); after != before || before == "[]" {
		t.Errorf("the listeners have changed from %s to %s", before, after)
	}
}
