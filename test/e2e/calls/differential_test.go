//go:build integration

package calls_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var seed = flag.Uint64("seed", testseed.Offset()+1, "seed of the generated calls")

// The content types of the generated calls.
const (
	nativeGRPC    = "application/grpc"
	grpcWeb       = "application/grpc-web+proto"
	connectUnary  = "application/json"
	connectStream = "application/connect+proto"
	plainHTTP     = "text/plain"
	transcoded    = "" // a GET request
)

// fate is how a generated call ends. All but the first two begin with a message.
type fate int

const (
	rejected fate = iota // the server responds with only a status
	hangs                // the deadline passes before the response
	finishes
	cut
	canceled
	disconnected // a gRPC client closes its channel
	expires
)

// script describes a generated call. The client and the server both follow it.
type script struct {
	protocol, workload, method string
	fate                       fate
	code                       codes.Code
	httpStatus                 int
	http2                      bool
	headers                    map[string]string
	received                   chan struct{} // closed when the client has the first message
}

// distractions are request headers that must not change how a call is counted.
var distractions = [][2]string{
	{"x-envoy-original-path", "/v1/elsewhere"}, {"x-envoy-original-method", "GET"}, {"x-envoy-internal", "true"},
	{"x-forwarded-for", "127.0.0.1"}, {"x-envoy-upstream-rq-timeout-ms", "1"}, {"x-envoy-retry-grpc-on", "internal"},
	{"x-envoy-upstream-alt-stat-name", "a|b"}, {"x-request-id", "00000000-0000-4000-8000-000000000000"},
	{"connect-protocol-version", "1"}, {"x-grpc-web", "1"},
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func generate(r *rand.Rand) *script {
	s := &script{
		protocol:   pick(r, nativeGRPC, nativeGRPC, grpcWeb, connectUnary, connectStream, plainHTTP, transcoded),
		workload:   pick(r, "cart", "basket"), // they serve the same methods
		method:     pick(r, "Get", "Watch"),
		fate:       pick(r, rejected, rejected, finishes, finishes, finishes, cut, canceled),
		code:       pick(r, codes.OK, codes.Code(r.IntN(17))),
		httpStatus: pick(r, 200, 400, 404, 429, 500, 503),
		http2:      r.IntN(2) == 0,
		headers:    map[string]string{},
		received:   make(chan struct{}),
	}
	if r.IntN(25) == 0 && s.protocol != plainHTTP {
		s.fate = pick(r, hangs, expires)
	}
	if s.fate == canceled && s.protocol == nativeGRPC {
		s.fate = pick(r, canceled, disconnected)
	}
	if s.fate == rejected && s.code == codes.OK && s.protocol == nativeGRPC {
		s.code = codes.ResourceExhausted
	}
	for _, h := range distractions {
		if r.IntN(4) == 0 {
			s.headers[h[0]] = h[1]
		}
	}
	return s
}

// scriptedServer speaks all protocols. The header "script" of a request is an index into it.
type scriptedServer []*script

func (scripts scriptedServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i, err := strconv.Atoi(r.Header.Get("script"))
	if err != nil {
		http.NotFound(w, r)
		return
	}
	s, code := scripts[i], strconv.Itoa(int(scripts[i].code))
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("content-type", s.protocol)
	switch {
	case s.fate == hangs:
		<-r.Context().Done()
		return
	case s.fate == rejected && strings.HasPrefix(s.protocol, nativeGRPC):
		w.Header().Set("grpc-status", code)
		return
	case s.fate == rejected:
		w.WriteHeader(s.httpStatus)
		return
	case s.protocol == plainHTTP && s.code == codes.OK:
		w.Header().Set("grpc-status", code) // like a server that transcodes JSON itself
	}
	_, _ = w.Write(make([]byte, 5)) // an empty message
	_ = http.NewResponseController(w).Flush()
	switch {
	case s.fate == cut:
		select {
		case <-s.received:
		case <-r.Context().Done():
		}
		panic(http.ErrAbortHandler)
	case s.fate != finishes:
		<-r.Context().Done()
	case s.protocol == nativeGRPC:
		w.Header().Set(http.TrailerPrefix+"grpc-status", code)
	case s.protocol == grpcWeb:
		_, _ = io.WriteString(w, "\x80\x00\x00\x00\x10grpc-status: 0\r\n")
	}
}

// scriptedClient makes the generated calls through a sidecar.
type scriptedClient struct {
	address string
	dial    func(workload string) *grpc.ClientConn
	conns   map[string]*grpc.ClientConn // by workload
	http    map[bool]*http.Transport    // by script.http2
}

const scriptedDeadline = 2 * time.Second

// call makes a call, and returns how the client saw it end.
func (c *scriptedClient) call(ctx context.Context, index int, s *script) (kind, error) {
	timeout := testbed.Timeout
	if s.fate == hangs || s.fate == expires {
		timeout = scriptedDeadline
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.headers["script"] = strconv.Itoa(index)
	onMessage := func() {
		if close(s.received); s.fate == canceled {
			cancel()
		}
	}
	k := kind{Caller: "prod/Deployment/web", Callee: s.workload + "-1", Method: "shop.v1.Cart/" + s.method}
	if s.protocol == nativeGRPC {
		k.Status = statusName(status.Code(c.callGRPC(ctx, s, onMessage)))
		return k, nil
	}
	method, host, path := http.MethodPost, s.workload+":80", "/"+k.Method
	switch s.protocol {
	case plainHTTP:
		k.Method, path = callstats.MethodHTTP, fmt.Sprint("/items/", index)
	case transcoded:
		k.Callee, k.Method = "books-1", "lib.v1.Books/Get"
		method, host, path = http.MethodGet, "books.prod", "/v1/Books/"+map[bool]string{true: "7", false: "none"}[s.code == codes.OK]
		onMessage = func() {}
	case connectUnary:
		path += fmt.Sprint("?encoding=json&call=", index)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.address+path, nil)
	if err != nil {
		return k, err
	}
	req.Host = host
	for name, value := range s.headers {
		req.Header.Set(name, value)
	}
	if s.protocol != transcoded {
		req.Header.Set("content-type", s.protocol)
		req.Header.Set("grpc-timeout", fmt.Sprint(timeout.Milliseconds(), "m"))
		req.Header.Set("connect-timeout-ms", fmt.Sprint(timeout.Milliseconds()))
	}
	resp, err := c.http[s.http2].RoundTrip(req)
	if err == nil {
		if _, err = io.ReadFull(resp.Body, make([]byte, 5)); err == nil {
			onMessage()
		}
		_, err = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
	if resp == nil && ctx.Err() == nil {
		return k, err
	}
	k.Status = statusOverHTTP(s.protocol, resp, cmp.Or(ctx.Err(), err))
	return k, nil
}

func (c *scriptedClient) callGRPC(ctx context.Context, s *script, onMessage func()) error {
	ctx = metadata.NewOutgoingContext(ctx, metadata.New(s.headers))
	conn := c.conns[s.workload]
	if s.fate == disconnected {
		conn = c.dial(s.workload)
		onMessage = func() { _ = conn.Close() }
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/shop.v1.Cart/"+s.method)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(&emptypb.Empty{}) // RecvMsg returns the error
	if err = stream.RecvMsg(&emptypb.Empty{}); err == nil {
		onMessage()
		err = stream.RecvMsg(&emptypb.Empty{})
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// statusOverHTTP names what a client of another protocol than native gRPC saw.
func statusOverHTTP(protocol string, resp *http.Response, err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return callstats.StatusDeadlineExceeded
	case errors.Is(err, context.Canceled):
		if protocol != plainHTTP {
			return callstats.StatusCancelled
		}
	case err != nil && protocol == grpcWeb:
		return callstats.StatusInternal
	case err != nil:
		return "HTTP 502"
	case protocol == transcoded && resp.StatusCode == http.StatusOK:
		return callstats.StatusOK
	case protocol == grpcWeb && resp.Header.Get("grpc-status") != "":
		return callstats.StatusOf(resp.Header.Get("grpc-status"))
	}
	return fmt.Sprint("HTTP ", resp.StatusCode)
}

// Generated calls of all protocols go through a real Envoy, and the agent's counts must equal the client's own.
func TestMetricsMatchWhatTheCallerSaw(t *testing.T) {
	const generated, workers = 2400, 32
	var scripts scriptedServer
	for _, workload := range []string{"cart", "basket"} { // these calls show the agent that the methods exist
		for _, method := range []string{"Get", "Watch"} {
			scripts = append(scripts, &script{
				protocol: nativeGRPC, workload: workload, method: method, fate: finishes,
				headers: map[string]string{}, received: make(chan struct{}),
			})
		}
	}
	first, r := len(scripts), rand.New(rand.NewPCG(*seed, 0))
	for range generated {
		scripts = append(scripts, generate(r))
	}

	n := testbed.NewRouteNode(t)
	n.EditBootstrap = func(b map[string]any) { b["stats_flush_interval"] = "1s" }
	n.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	fixture.AddHTTPServer(t, n, "cart", "shop.v1.Cart", scripts)
	fixture.AddHTTPServer(t, n, "basket", "shop.v1.Cart", scripts)
	n.AddService("books", n.StartLibrary("books-1-a", "Books", "title"))
	n.SetRoute("HTTPRoute", "prod", "books", "books", "  - backendRefs: [{name: books, port: 80}]")
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web-1-a")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the sidecar's counters:\n%s", sidecar.Admin(t, "/stats?type=Counters&filter=^calls"))
		}
	})
	c := &scriptedClient{
		address: fmt.Sprint("127.0.0.1:", n.EgressPort),
		dial:    func(workload string) *grpc.ClientConn { return n.DialAuthority(workload + ":80") },
		conns:   map[string]*grpc.ClientConn{"cart": n.DialAuthority("cart:80"), "basket": n.DialAuthority("basket:80")},
		http:    map[bool]*http.Transport{},
	}
	for _, http2 := range []bool{false, true} {
		transport := &http.Transport{Protocols: &http.Protocols{}, MaxIdleConnsPerHost: workers}
		transport.Protocols.SetHTTP1(!http2)
		transport.Protocols.SetUnencryptedHTTP2(http2)
		t.Cleanup(transport.CloseIdleConnections)
		c.http[http2] = transport
	}

	saw, asMetrics := newExpected(), newExpected()
	run := func(from, to int) {
		var running sync.WaitGroup
		for w := range workers {
			running.Go(func() {
				for i := from + w; i < to; i += workers {
					k, err := c.call(t.Context(), i, scripts[i])
					if err != nil {
						t.Errorf("seed %d, %+v: %v", *seed, scripts[i], err)
					}
					saw.add(k)
					if strings.HasPrefix(k.Status, "HTTP ") {
						k.Method = callstats.MethodHTTP // that metric has no method
					}
					asMetrics.add(k)
				}
			})
		}
		running.Wait()
		rig.Eventually(t, testbed.Timeout, func() error {
			report, err := readReport(n.Agent)
			if err == nil {
				err = saw.differences(countReported(report))
			}
			if err != nil {
				return fmt.Errorf("seed %d: %w", *seed, err)
			}
			return nil
		})
	}
	run(0, first)
	run(first, len(scripts))
	counts, err := countMetrics(n.Agent)
	if err == nil {
		err = asMetrics.differences(counts)
	}
	if err != nil {
		t.Errorf("seed %d: /metrics: %v", *seed, err)
	}
	if out := n.Agent.Run("top"); !strings.Contains(out, "SUCCESS is unknown for gRPC-Web calls and Connect streams") {
		t.Errorf("top does not show what it cannot see:\n%s", out)
	}
	t.Logf("%d calls of %d kinds", saw.made(), len(saw.calls))
}
