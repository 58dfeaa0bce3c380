//go:build integration

package calls_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The headers that the callers and servers in these tests exchange.
const (
	wantStatus = "want-status" // request: the status code to end with, or never
	never      = "never"
	servedBy   = "served-by" // response: the pod's revision
)

// shop is a node with these workloads, behind the Services of the same names:
//
//	cart   shop.v1.Cart, two revisions      10.96.0.10
//	stock  shop.v1.Stock                    10.96.0.11
//	gone   shop.v1.Gone; nothing listens    10.96.0.12
//	page   shop.v1.Page, and plain HTTP     10.96.0.13
type shop struct {
	*testbed.RedirectNode
	expected *expected
	state    string // the directory in which agents keep their state
}

func newShop(t *testing.T) *shop {
	s := &shop{RedirectNode: testbed.NewRedirectNode(t), expected: newExpected(), state: filepath.Join(t.TempDir(), "state")}
	s.EditBootstrap = func(b map[string]any) { b["stats_flush_interval"] = "0.5s" }
	s.AddService("cart", []string{"10.96.0.10"}, s.serve("cart-1-a", "10.77.5.1", "shop.v1.Cart"), s.serve("cart-2-a", "10.77.5.2", "shop.v1.Cart"))
	s.AddService("stock", []string{"10.96.0.11"}, s.serve("stock-1-a", "10.77.5.3", "shop.v1.Stock"))
	gone := testbed.NewPod("gone-1-a", "10.77.5.4", 50051)
	gone.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.v1.Gone"}
	s.Network.Claim(t, "10.77.5.4")
	s.AddService("gone", []string{"10.96.0.12"}, s.Add(gone))
	s.AddService("page", []string{"10.96.0.13"}, s.servePages("page-1-a", "10.77.5.5"))
	// Without a route, a sidecar only handles gRPC calls that dial a Service by name.
	var route any
	if err := yaml.Unmarshal([]byte(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: prod, name: page, uid: route-page, generation: 1, creationTimestamp: "2026-05-01T12:00:00Z"}
spec:
  parentRefs: [{group: "", kind: Service, namespace: prod, name: page}]
  rules: [{backendRefs: [{name: page, port: 80}]}]`), &route); err != nil {
		t.Fatal(err)
	}
	s.Objects = append(s.Objects, route)
	return s
}

// serve starts a gRPC server in the host network that ends each call with the requested status, and adds a pod for it.
func (s *shop) serve(id, addr string, services ...string) *corev1.Pod {
	s.T.Helper()
	revision := id[:strings.LastIndexByte(id, '-')]
	answer := func(ctx context.Context) error {
		in, _ := metadata.FromIncomingContext(ctx)
		if want := in.Get(wantStatus); len(want) > 0 {
			if want[0] == never {
				<-ctx.Done()
				return ctx.Err()
			}
			var code codes.Code
			if _, err := fmt.Sscan(want[0], (*uint32)(&code)); err != nil {
				return err
			}
			return status.Error(code, "as the call asks for")
		}
		return nil
	}
	s.Network.Claim(s.T, addr)
	if err := s.Network.Do(func() error {
		server, err := demo.StartSample(id, addr+":50051", services,
			grpc.ChainUnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
				if err := grpc.SetTrailer(ctx, metadata.Pairs(servedBy, revision)); err != nil {
					return nil, err
				}
				if err := answer(ctx); err != nil {
					return nil, err
				}
				return handle(ctx, in)
			}))
		if err == nil {
			s.T.Cleanup(server.Stop)
		}
		return err
	}); err != nil {
		s.T.Fatal(err)
	}
	return s.Add(testbed.NewPod(id, addr, 50051))
}

// servePages starts an HTTP server in the host network, and adds a pod for it. A request's path selects the response
// status; gRPC calls get no response. The pod declares a gRPC service, because only connections to gRPC ports are
// redirected.
func (s *shop) servePages(id, addr string) *corev1.Pod {
	s.T.Helper()
	s.Network.Claim(s.T, addr)
	lis := rig.Listen(s.T, s.Network, addr+":8080")
	server := &http.Server{Protocols: &http.Protocols{}, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var code int
		if _, err := fmt.Sscanf(r.URL.Path, "/%d", &code); err != nil {
			<-r.Context().Done()
			return
		}
		w.WriteHeader(code)
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(lis) }()
	s.T.Cleanup(func() { _ = server.Close() })
	p := testbed.NewPod(id, addr, 8080)
	p.Annotations = map[string]string{"fingerpost.dev/services": "8080=shop.v1.Page"}
	return s.Add(p)
}

// caller is a pod with a sidecar, whose calls are counted as expected.
type caller struct {
	*testbed.Caller
	shop     *shop
	workload string
	conns    []*grpc.ClientConn // one connection for each way to reach shop.v1.Cart
	stock    *grpc.ClientConn
}

// addCaller adds a pod without a sidecar.
func (s *shop) addCaller(id, addr string) *caller {
	s.T.Helper()
	return &caller{Caller: s.NewCaller(id, addr), shop: s, workload: "prod/Deployment/" + id[:strings.IndexByte(id, '-')]}
}

// startSidecar starts the sidecar, and waits until it accepts direct and redirected connections.
func (c *caller) startSidecar() {
	c.T.Helper()
	c.StartSidecar()
	for _, addr := range []string{fmt.Sprintf("127.0.0.1:%d", c.EgressPort), "10.96.0.10:80"} {
		rig.Eventually(c.T, testbed.Timeout, func() error {
			conn, err := c.Network.Dial(c.T.Context(), "tcp", addr)
			if err == nil {
				err = conn.Close()
			}
			return err
		})
	}
}

// connect starts the sidecar and connects the application.
func (c *caller) connect() *caller {
	c.T.Helper()
	c.startSidecar()
	dialled := fmt.Sprintf("127.0.0.1:%d", c.EgressPort)
	c.conns = []*grpc.ClientConn{
		c.Dial("10.96.0.10:80", "cart.prod.svc:80"), // redirected
		c.Dial(dialled, "cart:80"),                  // direct, by Service name
		c.Dial(dialled, dialled),                    // direct, by gRPC service name
	}
	c.stock = c.Dial(dialled, "stock:80")
	return c
}

// call makes a call that the server ends with the given status, and returns that status.
func (c *caller) call(conn *grpc.ClientConn, path string, want codes.Code) codes.Code {
	ctx, cancel := context.WithTimeout(c.T.Context(), testbed.Timeout)
	defer cancel()
	if want != codes.OK {
		ctx = metadata.AppendToOutgoingContext(ctx, wantStatus, fmt.Sprint(uint32(want)))
	}
	var trailer metadata.MD
	err := conn.Invoke(ctx, path, wrapperspb.String(""), &wrapperspb.StringValue{}, grpc.Trailer(&trailer))
	k := kind{Caller: c.workload, Method: strings.TrimPrefix(path, "/"), Status: statusName(status.Code(err))}
	if by := trailer.Get(servedBy); len(by) > 0 {
		k.Callee = by[0]
	}
	c.shop.expected.add(k)
	if got := status.Code(err); got != want {
		c.T.Errorf("%s calls %s: %v, want %v", c.ID, path, err, want)
		return got
	}
	return want
}

// expect calls a method that no server implements. callee is the revision of the chosen pod.
func (c *caller) expect(callee, method string, conn *grpc.ClientConn, want codes.Code) {
	service, _, _ := strings.Cut(method, "/")
	err := conn.Invoke(testbed.WithTimeout(c.T), "/"+method, wrapperspb.String(""), &wrapperspb.StringValue{})
	if status.Code(err) != want {
		c.T.Errorf("%s calls %s: %v, want %v", c.ID, method, err, want)
	}
	c.shop.expected.add(kind{c.workload, callee, service + "/" + callstats.MethodOther, statusName(status.Code(err))})
}

// statusName returns a status name as spelled in the gRPC specification.
func statusName(code codes.Code) string {
	return [...]string{
		"OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED",
		"FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
	}[code]
}

// giveUp opens a stream, receives one response and cancels the call.
func (c *caller) giveUp(conn *grpc.ClientConn) {
	ctx, cancel := context.WithCancel(testbed.WithTimeout(c.T))
	defer cancel()
	stream, err := demo.Chat(ctx, conn, "shop.v1.Cart")
	var answer string
	if err == nil {
		answer, err = stream.Ask("")
	}
	if err != nil {
		c.T.Errorf("%s opens a stream: %v", c.ID, err)
		return
	}
	c.shop.expected.add(kind{c.workload, answer[:strings.LastIndexByte(answer, '-')], "shop.v1.Cart/Chat", "CANCELLED"})
}

// callStream makes a call of several messages, which the server ends.
func (c *caller) callStream(conn *grpc.ClientConn) {
	stream, err := demo.Chat(testbed.WithTimeout(c.T), conn, "shop.v1.Cart")
	var answer string
	for range 3 {
		if err == nil {
			answer, err = stream.Ask("")
		}
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if err == nil {
		err = stream.RecvMsg(&wrapperspb.StringValue{})
	}
	if err != io.EOF {
		c.T.Errorf("%s makes a call of several messages: %v", c.ID, err)
		return
	}
	c.shop.expected.add(kind{c.workload, answer[:strings.LastIndexByte(answer, '-')], "shop.v1.Cart/Chat", "OK"})
}

// request sends an HTTP/1.1 request for the given response status. The application dials host and addr.
func (c *caller) request(client *http.Client, addr, host string, code int) {
	req, err := http.NewRequestWithContext(testbed.WithTimeout(c.T), http.MethodGet, fmt.Sprintf("http://%s/%d", addr, code), nil)
	if err != nil {
		c.T.Error(err)
		return
	}
	req.Host = host
	resp, err := client.Do(req)
	if err != nil {
		c.T.Errorf("%s requests %s: %v", c.ID, req.URL, err)
		return
	}
	_ = resp.Body.Close()
	if resp.StatusCode != code {
		c.T.Errorf("%s requests %s: %s", c.ID, req.URL, resp.Status)
	}
	c.shop.expected.add(kind{c.workload, "page-1", "HTTP", fmt.Sprintf("HTTP %d", resp.StatusCode)})
}

// httpClient returns an HTTP/1.1 client in the network of the pod.
func (c *caller) httpClient() *http.Client {
	transport := &http.Transport{Protocols: &http.Protocols{}, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return c.Network.Dial(ctx, network, addr)
	}}
	transport.Protocols.SetHTTP1(true)
	c.T.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// shortTimeout is for calls that must time out. On a busy machine a request arrives late, with or without a sidecar, and
// its timeout then looks like an early cancellation. This value gets the agent's full tolerance for that.
const shortTimeout = 3 * time.Second

// timeOut makes a call whose deadline passes. Client and server end the call at about the same time.
func (c *caller) timeOut() {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(c.T.Context(), wantStatus, never), shortTimeout)
	defer cancel()
	err := c.stock.Invoke(ctx, "/shop.v1.Stock/Say", wrapperspb.String(""), &wrapperspb.StringValue{})
	if status.Code(err) != codes.DeadlineExceeded {
		c.T.Errorf("%s makes a call with a deadline: %v", c.ID, err)
	}
	c.shop.expected.add(kind{c.workload, "stock-1", "shop.v1.Stock/Say", "DEADLINE_EXCEEDED"})
}

// passDeadline calls an unresponsive server with a deadline that only the client enforces, because the server does not
// implement gRPC.
func (c *caller) passDeadline() {
	ctx, cancel := context.WithTimeout(c.T.Context(), shortTimeout)
	defer cancel()
	conn := c.Dial(fmt.Sprintf("127.0.0.1:%d", c.EgressPort), "page:80")
	if _, err := demo.Say(ctx, conn, "shop.v1.Page"); status.Code(err) != codes.DeadlineExceeded {
		c.T.Errorf("%s makes a call with a deadline: %v", c.ID, err)
	}
	c.shop.expected.add(kind{c.workload, "page-1", "shop.v1.Page/other", "DEADLINE_EXCEEDED"})
}

// callEach cycles through all kinds of calls that a server ends, in a fixed order, until stop returns true.
func (c *caller) callEach(stop func() bool) {
	var callers sync.WaitGroup
	for w := range 16 {
		callers.Go(func() {
			for i := w; !stop() && !c.T.Failed(); i++ {
				conn := c.conns[i%len(c.conns)]
				switch kind := i % 40; {
				case kind < 17:
					c.call(conn, "/shop.v1.Cart/Say", codes.Code(kind))
				case kind == 17:
					c.giveUp(conn)
				case kind == 18:
					c.callStream(conn)
				default:
					c.call(conn, "/shop.v1.Cart/Say", codes.OK)
				}
			}
		})
	}
	callers.Wait()
}
