//go:build integration

package explain_test

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var routeSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the generated routes and calls")

// Each generated Service has its own routes and calls.
const (
	generatedServices = 100
	grpcCallsEach     = 25
	httpCallsEach     = 10 // only with HTTPRoutes, and not from the proxyless client
)

// A sidecar, a proxyless client, explain call for each of them and a model of the Gateway API choose the same backend.
// If a rule has several backends, explain call must list exactly those, and a call must go to one of them.
// Only a repeated header can make the two clients differ.
func TestClientsAndExplainAgreeOnGeneratedRoutes(t *testing.T) {
	t.Setenv("FINGERPOST_PRELOAD_NO_ROUTES", "true") // each Service's first call loads its rules
	g := generator{rand.New(rand.NewPCG(*routeSeed, 0))}
	m := testbed.NewRouteNode(t)
	for _, name := range backendNames {
		addNamedBackend(m, name)
	}
	routes, manifests := make([][]modelRoute, generatedServices), make([][]any, generatedServices)
	for i := range routes {
		service := fmt.Sprint("front-", i)
		m.AddService(service)
		routes[i], manifests[i] = g.routes(service)
		for j, manifest := range manifests[i] {
			m.RouteObjects[fmt.Sprint(service, "/", j)] = manifest
		}
	}
	m.Apply()
	sidecar := m.StartSidecar(t, "delta", "shop/sidecar")

	seen := map[string]int{}
	for i := range routes {
		service := fmt.Sprint("front-", i)
		var calls []*modelCall
		for range grpcCallsEach {
			calls = append(calls, g.grpcCall())
		}
		if !slices.ContainsFunc(routes[i], func(r modelRoute) bool { return r.kind == "GRPCRoute" }) {
			for range httpCallsEach {
				calls = append(calls, g.httpCall())
			}
		}
		t.Run(service, func(t *testing.T) {
			compareCalls(t, m, service, routes[i], calls, seen)
			if t.Failed() {
				text, _ := json.Marshal(manifests[i])
				t.Logf("seed %d, routes: %s", *routeSeed, text)
			}
		})
	}
	sidecar.CheckInSync()
	t.Logf("outcomes: %v", seen)
	if seen["gRPC calls"] == generatedServices*grpcCallsEach { // not if -run selects one Service
		for _, outcome := range append([]string{failed, unmatched}, backendNames...) {
			if seen[outcome] < 100 {
				t.Errorf("only %d calls had the outcome %s", seen[outcome], outcome)
			}
		}
	}
}

// compareCalls makes and explains the calls to one Service, and counts their outcomes in seen.
func compareCalls(t *testing.T, m *testbed.RouteNode, service string, routes []modelRoute, calls []*modelCall, seen map[string]int) {
	authority, proxylessID := service+".prod:80", "shop/"+service
	throughSidecar, proxyless := m.DialSidecar(t, nil, authority), m.DialProxyless(t, proxylessID, authority)
	invoke(t, proxyless, calls[0]) // loads the listener
	for _, c := range calls {
		want, wantProxyless := predict(routes, c), predict(routes, c.proxyless())
		compare := func(client string, got outcome, want []string) {
			e := queryExplanation(t, m.Agent, client, authority, c)
			explained := explainedOutcomes(e)
			isPredicted := slices.Contains(want, got.backend) || got.backend == "" && (slices.Contains(want, failed) || want[0] == unmatched)
			isExplained := len(want) > 1 || got.code == e.Code && (e.Message == "" || e.Message == got.message)
			if !isPredicted || !isExplained || !slices.Equal(explained, want) {
				t.Errorf("%s calling %+v got %+v; the model says %v; explain call says %v, %s %q: %s",
					client, *c, got, want, explained, e.Code, e.Message, e.Cause)
			}
		}
		if seen[want[0]]++; c.verb != "" {
			seen["HTTP requests"]++
			compare("shop/sidecar", request(t, m, authority, c), want)
			continue
		}
		seen["gRPC calls"]++
		compare("shop/sidecar", invoke(t, throughSidecar, c), want)
		compare(proxylessID, invoke(t, proxyless, c), wantProxyless)
		if !slices.Equal(want, wantProxyless) {
			seen["differences of the proxyless client"]++
		}
	}
}

// addNamedBackend adds a Service whose pod responds to every gRPC call and HTTP request with the Service's name. It has
// no reflection, so it is not known to lack any gRPC service.
func addNamedBackend(m *testbed.RouteNode, name string) {
	rpc := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); strings.HasPrefix(method, "/grpc.") {
			return status.Error(codes.Unimplemented, "no reflection")
		}
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); err != nil {
			return err
		}
		return stream.SendMsg(wrapperspb.String(name))
	}))
	s := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			rpc.ServeHTTP(w, r)
		} else {
			fmt.Fprint(w, name)
		}
	})}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	lis, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		m.T.Fatal(err)
	}
	go func() { _ = s.Serve(lis) }()
	m.T.Cleanup(func() { s.Close() })
	at := lis.Addr().(*net.TCPAddr)
	m.AddService(name, m.Add(testbed.NewPod(name+"-1-a", at.IP.String(), at.Port)))
}

// outcome is the result of a real call. backend is empty if the call failed.
type outcome struct{ backend, code, message string }

func invoke(t *testing.T, conn *grpc.ClientConn, c *modelCall) outcome {
	var response wrapperspb.StringValue
	ctx := metadata.NewOutgoingContext(testbed.WithTimeout(t), c.headers)
	s := status.Convert(conn.Invoke(ctx, c.path, &wrapperspb.StringValue{}, &response))
	return outcome{response.Value, CodeName(s.Code()), s.Message()}
}

func request(t *testing.T, m *testbed.RouteNode, authority string, c *modelCall) outcome {
	req, err := http.NewRequestWithContext(testbed.WithTimeout(t), c.verb, fmt.Sprintf("http://127.0.0.1:%d%s", m.EgressPort, c.path), nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host, req.Header = authority, c.headers
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode == http.StatusOK {
		return outcome{backend: string(body), code: "OK"}
	}
	return outcome{code: strconv.Itoa(resp.StatusCode), message: string(body)}
}

// queryExplanation queries the endpoint behind explain call, which is faster than starting the command.
func queryExplanation(t *testing.T, a *testbed.Agent, from, authority string, c *modelCall) *agent.CallExplanation {
	form := url.Values{"from": {from}, "authority": {authority}, "path": {c.path}, "method": {c.verb}}
	for name, values := range c.headers {
		for _, v := range values {
			form.Add("header", name+"="+v)
		}
	}
	code, body, err := a.Get("/explain/call?" + form.Encode())
	var e agent.CallExplanation
	if err = cmp.Or(err, json.Unmarshal([]byte(body), &e)); err != nil || code != http.StatusOK {
		t.Fatalf("explain call: %d %s, %v", code, body, err)
	}
	return &e
}

// explainedOutcomes returns the outcomes that an explanation allows, sorted.
func explainedOutcomes(e *agent.CallExplanation) []string {
	switch {
	case e.Route == "":
		return []string{unmatched}
	case len(e.Shares) == 0:
		return []string{failed}
	}
	var outcomes []string
	for _, s := range e.Shares {
		if s.Code == "OK" {
			outcomes = append(outcomes, strings.TrimPrefix(s.Service, "prod/"))
		} else {
			outcomes = append(outcomes, failed)
		}
	}
	slices.Sort(outcomes)
	return slices.Compact(outcomes)
}
