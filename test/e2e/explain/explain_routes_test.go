//go:build integration

package explain_test

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// routedCall is a call to a Service with routes, and its expected explanation. A call with an HTTP method is an HTTP
// request, not a gRPC call.
type routedCall struct {
	name      string
	authority string
	path      string
	method    string
	headers   map[string]string
	code      string   // such as 404 or UNAVAILABLE; OK if the call reaches a pod
	says      string   // part of the first line
	facts     []string // parts of the lines below
	// notCompared: no real call is made, since the pod would not understand it.
	notCompared bool
}

// callRouted makes the call through the sidecar, and returns code and message.
func callRouted(m *testbed.RouteNode, c routedCall) (code, message string, err error) {
	if c.method == "" {
		ctx := testbed.WithTimeout(m.T)
		for name, value := range c.headers {
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
		st := status.Convert(m.DialAuthority(c.authority).Invoke(ctx, c.path, &wrapperspb.StringValue{}, &emptypb.Empty{}))
		return CodeName(st.Code()), st.Message(), nil
	}
	got, body, err := m.Request(testbed.HTTPRequest{Host: c.authority, Path: c.path, Method: c.method, Headers: c.headers})
	switch {
	case got == 200:
		return "OK", "", err
	case got/100 == 3:
		body = "" // the location
	}
	return strconv.Itoa(got), body, err
}

// checkRouteExplained waits until explain call prints the expected text, and a real call gets the same code and
// message.
func checkRouteExplained(m *testbed.RouteNode, t *testing.T, from string, c routedCall) {
	t.Helper()
	args := []string{"explain", "call", "-o", "wide", "--from", from, "--authority", c.authority, c.path}
	if c.method != "" {
		args = append(args, "--http-method", c.method)
	}
	for name, value := range c.headers {
		args = append(args, "--header", name+"="+value)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		out := m.Agent.Run(args...)
		line, rest, _ := strings.Cut(out, "\n")
		if prefix := fmt.Sprintf("%s calling %s: %s: ", from, c.path, c.code); !strings.HasPrefix(configVerdict(line), prefix) || !strings.Contains(line, c.says) {
			return fmt.Errorf("explain call says\n%s\nwant %s… with %q", out, prefix, c.says)
		}
		for _, fact := range c.facts {
			if !strings.Contains(rest, fact) {
				return fmt.Errorf("explain call does not say %q:\n%s", fact, out)
			}
		}
		var e agent.CallExplanation
		if err := json.Unmarshal([]byte(m.Agent.Run(append(args, "-o", "json")...)), &e); err != nil {
			return err
		}
		if e.Code != c.code || e.Do == "" {
			return fmt.Errorf("in JSON: %+v", e)
		}
		if c.notCompared {
			return nil
		}
		if code, message, err := callRouted(m, c); err != nil || code != e.Code || e.Message != "" && message != e.Message {
			return fmt.Errorf("the call gets %s %q, %v; explain call says %s %q", code, message, err, e.Code, e.Message)
		}
		return nil
	})
}

// newExplainedRoutes returns a node with Services, routes and a sidecar in namespace shop.
func newExplainedRoutes(t *testing.T) (*testbed.RouteNode, *testbed.Sidecar) {
	m := testbed.NewRouteNode(t)
	stable, _ := m.Serve("web-1-a", []string{"shop.Web"})
	other, _ := m.Serve("web-1-b", []string{"shop.Other"})
	other.OwnerReferences[0].UID, other.OwnerReferences[0].Name = "uid-other", "other-1"
	canary, _ := m.Serve("canary-1-a", []string{"shop.Web", "shop.New"})
	late, _ := m.Serve("late-1-a", []string{"shop.Web"})
	m.AddService("web", stable, other)
	m.AddService("canary", canary)
	m.AddService("late", late)
	m.AddService("empty")
	m.AddService("plain", canary)
	m.AddService("rest", m.StartHTTPServer("rest-1-a", testbed.EchoHandler("rest")))
	m.AddService("books", m.StartLibrary("books-1-a", "Books", "title"))
	m.AddService("mixed", stable)
	m.SetRoute("GRPCRoute", "prod", "split", "web", `
  - matches: [{method: {service: shop.New}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{method: {service: shop.Web, method: Say}, headers: [{name: x-canary, value: "yes"}]}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{method: {service: shop.Web, method: Say}}]
    backendRefs: [{name: web, port: 80}]
  - matches: [{method: {service: shop.Gone}}]
    backendRefs: [{name: nobody, port: 80}]
  - matches: [{method: {service: shop.Port}}]
    backendRefs: [{name: web, port: 99}]
  - matches: [{method: {service: shop.Kind}}]
    backendRefs: [{name: web, port: 80, kind: Bucket, group: example.com}]
  - matches: [{method: {service: shop.Late}}]
    backendRefs: [{name: late, port: 80}]
  - matches: [{method: {service: shop.Empty}}]
    backendRefs: [{name: empty, port: 80}]
  - matches: [{method: {service: shop.Lacking}}]
    backendRefs: [{name: web, port: 80}]
  - matches: [{method: {service: shop.Zero}}]
    backendRefs: [{name: web, port: 80, weight: 0}]
  - matches: [{method: {service: shop.None}}]
  - matches: [{method: {method: Watch}}]
    backendRefs: [{name: web, port: 80}]
  - matches: [{method: {service: "shop.Fut(?=u).*", type: RegularExpression}}]
    backendRefs: [{name: web, port: 80}]
`)
	m.SetRoute("HTTPRoute", "prod", "loser", "web", "  - backendRefs: [{name: rest, port: 80}]\n")
	m.SetRoute("GRPCRoute", "shop", "mine", "mixed", "  - backendRefs: [{name: canary, namespace: prod, port: 80}]\n")
	m.SetRoute("GRPCRoute", "prod", "theirs", "mixed", "  - backendRefs: [{name: web, port: 80}]\n")
	m.SetRoute("HTTPRoute", "prod", "rest", "rest", `
  - matches: [{path: {value: /v1/Books}}]
    backendRefs: [{name: books, port: 80}]
  - matches: [{path: {value: /v1/Books/7}, headers: [{name: x-mixed, value: "yes"}]}]
    backendRefs: [{name: books, port: 80}, {name: late, port: 80, weight: 1000000}]
  - matches: [{path: {value: /get}, method: GET}]
    backendRefs: [{name: rest, port: 80}]
  - matches: [{path: {value: /half}}]
    backendRefs: [{name: rest, port: 80, weight: 4000000}, {name: empty, port: 80, weight: 1}]
  - matches: [{path: {value: /gone}}]
    backendRefs: [{name: gone, port: 80}]
  - matches: [{path: {value: /empty}}]
    backendRefs: [{name: empty, port: 80}]
  - matches: [{path: {value: /moved}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org, statusCode: 301}}]
  - matches: [{path: {type: Exact, value: /flaw}}]
    backendRefs: [{name: rest, port: 80}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
  - matches: [{path: {type: RegularExpression, value: "/re[0-9a-z]{300}"}}]
    backendRefs: [{name: rest, port: 80}]
  - matches: [{path: {value: /shop.Web}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{path: {value: /shop.Gone}}]
    backendRefs: [{name: gone, port: 80}]
  - matches: [{path: {value: /both}}]
    backendRefs: [{name: rest, port: 80}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org}}]
  - matches: [{path: {value: /host}, headers: [{name: Host, value: rest.prod}]}]
    backendRefs: [{name: rest, port: 80}]
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "shop/me")
	testbed.WaitAnsweredBy(t, m.DialAuthority("web.prod"), "shop.Web", "web-1-a")
	testbed.SetNotReady(late)
	m.Apply()
	return m, e
}

// routedCalls returns calls to the routes of newExplainedRoutes.
func routedCalls() []routedCall {
	by := func(rule int) string { return fmt.Sprintf("matched rule %d of GRPCRoute prod/split", rule) }
	rest := func(rule int) string { return fmt.Sprintf("matched rule %d of HTTPRoute prod/rest", rule) }
	return []routedCall{
		{name: "match", authority: "web.prod", path: "/shop.New/Say", code: "OK",
			says: by(0) + ": routed to 1 endpoint of port 80 of Service prod/canary", facts: []string{
				"authority web.prod is port 80 of Service prod/web, which has routes",
				`rule 0 of GRPCRoute prod/split, match 0 (service is shop.New), in virtual host "prod/web/80"`,
				"producer route in the Service's namespace; shop has no consumer route for this Service",
				"weight 1, port 80 of Service prod/canary: cluster backend/prod/canary/80/shop.New",
				"pod prod/canary-1-a on node \"n1\", serving",
				"routes of egress: acknowledged", "cluster of backend/prod/canary/80/shop.New: acknowledged", "endpoints of backend/prod/canary/80/shop.New: acknowledged",
				"HTTPRoute prod/loser is ignored because a GRPCRoute is attached to the same port",
				"rule 12 of GRPCRoute prod/split fails its calls: UnsupportedValue: ",
				"rule 5 of GRPCRoute prod/split is not allowed to route to a backend that is not a Service: InvalidKind",
			}},
		{name: "match by header", authority: "WEB.prod.svc:80", path: "/shop.Web/Say", headers: map[string]string{"X-Canary": "yes"}, code: "OK", says: by(1)},
		{name: "pod that does not implement the service", authority: "web.prod", path: "/shop.Web/Say", code: "OK",
			says:  by(2) + ": routed to 1 endpoint of port 80 of Service prod/web; excluded: pod prod/web-1-b (does not implement shop.Web: discovery on its revision did not find shop.Web)",
			facts: []string{`pod prod/web-1-b on node "n1": does not implement shop.Web`}},
		{name: "no Service", authority: "web.prod", path: "/shop.Gone/Say", code: "UNAVAILABLE", says: by(3) + ": Service prod/nobody not found"},
		{name: "no port", authority: "web.prod", path: "/shop.Port/Say", code: "UNAVAILABLE", says: by(4) + ": Service prod/web has no port 99"},
		{name: "refused", authority: "web.prod", path: "/shop.Kind/Say", code: "UNAVAILABLE", says: by(5) + ": a backend that is not a Service is not allowed: InvalidKind"},
		{name: "not ready", authority: "web.prod", path: "/shop.Late/Say", code: "UNAVAILABLE",
			says: by(6) + ": no pod of port 80 of Service prod/late can receive the call: pod prod/late-1-a (is not ready)"},
		{name: "Service without endpoints", authority: "web.prod", path: "/shop.Empty/Say", code: "UNAVAILABLE", says: "Service prod/empty has no endpoints"},
		{name: "no pod implements the service", authority: "web.prod", path: "/shop.Lacking/Say", code: "UNAVAILABLE", says: "pod prod/web-1-a (does not implement shop.Lacking"},
		{name: "weight 0", authority: "web.prod", path: "/shop.Zero/Say", code: "UNAVAILABLE", says: "rule 9 of GRPCRoute prod/split has no backend with a nonzero weight"},
		{name: "no backend", authority: "web.prod", path: "/shop.None/Say", code: "UNAVAILABLE", says: "has no backend"},
		{name: "no match", authority: "web.prod", path: "/shop.Nothing/Say", code: "UNIMPLEMENTED", says: "port 80 of Service prod/web has routes, but no rule matches the call"},
		{name: "refused rule", authority: "web.prod", path: "/shop.Future/Say", code: "UNAVAILABLE", says: "rule 12 of GRPCRoute prod/split cannot be applied"},
		{name: "no routes for it", authority: "plain.prod", path: "/shop.Web/Say", code: "OK", says: "routed to 1 endpoint of port 80 of Service prod/plain"},
		{name: "port without routes", authority: "web.prod:81", path: "/shop.Web/Say", code: "UNAVAILABLE", says: "Service prod/web has no TCP port 81 (available ports: 80)"},
		{name: "consumer", authority: "mixed.prod", path: "/shop.New/Say", code: "OK", says: "matched rule 0 of GRPCRoute shop/mine", facts: []string{
			"consumer route in the caller's namespace shop, which overrides all producer routes in prod",
			"match 0 (all calls)"}},
		{name: "gRPC by HTTPRoute", authority: "rest.prod", path: "/shop.Web/Say", code: "OK", says: rest(9)},
		{name: "gRPC by HTTPRoute without a backend", authority: "rest.prod", path: "/shop.Gone/Say", code: "UNKNOWN", says: rest(10) + ": Service prod/gone not found"},
		{name: "gRPC and no HTTPRoute", authority: "rest.prod", path: "/shop.Other/Say", code: "UNIMPLEMENTED", says: "no rule matches"},

		{name: "REST", authority: "rest.prod", path: "/get?a=b", method: "GET", code: "OK", says: rest(2) + ": routed to 1 endpoint of port 80 of Service prod/rest", facts: []string{"cluster backend/prod/rest/80\n"}},
		{name: "other method", authority: "rest.prod", path: "/get", method: "POST", code: "404", says: "no rule matches"},
		{name: "HTTP no backend", authority: "rest.prod", path: "/gone", method: "GET", code: "500", says: "Service prod/gone not found"},
		{name: "HTTP Service without endpoints", authority: "rest.prod", path: "/empty", method: "GET", code: "503", says: "Service prod/empty has no endpoints"},
		{name: "a share fails", authority: "rest.prod", path: "/half", method: "GET", code: "OK", says: "0.0001% of calls get 503: Service prod/empty has no endpoints"},
		{name: "redirect", authority: "rest.prod", path: "/moved", method: "GET", code: "301", says: "rule 6 of HTTPRoute prod/rest responds with a redirect"},
		{name: "invalid filter", authority: "rest.prod", path: "/flaw", method: "GET", code: "500", says: "cannot be applied, so all matching calls fail: "},
		{name: "long expression", authority: "rest.prod", path: "/re" + strings.Repeat("a", 300), method: "GET", code: "OK", says: rest(8)},
		{name: "host header", authority: "rest.prod", path: "/host", method: "GET", code: "OK", says: rest(12)},
		{name: "redirect with a backend", authority: "rest.prod", path: "/both", method: "GET", code: "302", says: "responds with a redirect"},
		{name: "transcoded", authority: "rest.prod", path: "/v1/Books/7", method: "GET", code: "OK", says: rest(0) + ": routed to 1 endpoint of port 80 of Service prod/books",
			facts: []string{"transcoded", "to lib.v1.Books/Get, using the backend's descriptors", "cluster backend/prod/books/80/lib.v1.Books\n"}},
		{name: "not transcoded", authority: "rest.prod", path: "/v1/Books", method: "DELETE", code: "OK", says: rest(0), facts: []string{"for lib.v1.Books, but this call matches none of their methods"}, notCompared: true},
		{name: "HTTP without routes", authority: "plain.prod", path: "/a", method: "GET", code: "OK", says: "routed to 1 endpoint", notCompared: true},
		{name: "HTTP to an unknown name", authority: "nothing.prod", path: "/a", method: "GET", code: "415", says: "no Service or headless Service pod has this name"},
	}
}

func TestExplainCallFollowsRoutes(t *testing.T) {
	m, e := newExplainedRoutes(t)
	for _, c := range routedCalls() {
		t.Run(c.name, func(t *testing.T) { checkRouteExplained(m, t, "shop/me", c) })
	}
	e.CheckInSync()
	t.Run("client that lacks or rejects resources", func(t *testing.T) {
		call := routedCall{authority: "web.prod", path: "/shop.New/Say", code: "UNAVAILABLE", notCompared: true,
			says: "no client with this ID is connected"}
		checkRouteExplained(m, t, "shop/raw", call)
		c := testbed.ConnectADS(t, m.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "shop/raw"}, Reply: func(r client.Response) client.Reply {
			if r.Type == xds.Cluster {
				return client.Reply{Nack: "no such clusters"}
			}
			return client.Reply{}
		}})
		c.MustSubscribe(xds.Listener)
		call.says = "the client has not received the routes of egress yet: not requested"
		checkRouteExplained(m, t, "shop/raw", call)
		c.MustSubscribe(xds.Route, "egress")
		call.says = "the client has not received the cluster of backend/prod/canary/80/shop.New yet: not requested"
		checkRouteExplained(m, t, "shop/raw", call)
		c.MustSubscribe(xds.Cluster)
		call.says = "the client rejected the cluster of backend/prod/canary/80/shop.New: no such clusters"
		checkRouteExplained(m, t, "shop/raw", call)
	})
	t.Run("path alone", func(t *testing.T) {
		if out := m.Agent.Run("explain", "call", "-o", "wide", "--from", "shop/me", "--authority", "rest.prod", "/get"); !strings.HasPrefix(configVerdict(out), "shop/me calling /get: OK: ") {
			t.Errorf("a path that is not of gRPC is a GET:\n%s", out)
		}
	})
	t.Run("share of transcoded calls", func(t *testing.T) {
		code, body, err := m.Request(testbed.HTTPRequest{Host: "rest.prod", Path: "/v1/Books/7", Headers: map[string]string{"x-mixed": "yes"}})
		if err != nil || code != 503 || !strings.Contains(body, "no healthy upstream") {
			t.Errorf("%d %s, %v", code, body, err)
		}
		e := testbed.QueryJSON(t, m.Agent, "explain", "call", "--from", "shop/me", "--authority", "rest.prod", "--http-method", "GET", "--header", "x-mixed=yes", "/v1/Books/7").(map[string]any)
		s := testbed.CheckList(t, "shares", e["shares"], 2)[1].(map[string]any)
		if s["cluster"] != "backend/prod/late/80/lib.v1.Books" || s["code"] != "503" {
			t.Errorf("share %v", s)
		}
	})
	t.Run("JSON", func(t *testing.T) {
		e := testbed.CheckKeys(t, "call", testbed.QueryJSON(t, m.Agent, "explain", "call", "--from", "shop/me", "--authority", "rest.prod", "--http-method", "GET", "/half"),
			"verdict", "facts", "from", "authority", "path", "code", "message", "cause", "do", "route", "shares", "cluster", "endpoints", "absent", "decisions", "reported")
		if want := "0.0001% of calls get "; !strings.Contains(e["verdict"].(string), want) { // too few for a headline
			t.Errorf("verdict %q, want %q", e["verdict"], want)
		}
		if e["route"] != "HTTPRoute prod/rest" || e["cluster"] != "backend/prod/rest/80" {
			t.Errorf("route %v, cluster %v", e["route"], e["cluster"])
		}
		shares := testbed.CheckList(t, "shares", e["shares"], 2)
		s := testbed.CheckKeys(t, "share", shares[1], "service", "port", "weight", "cluster", "code", "why")
		if s["service"] != "prod/empty" || s["code"] != "503" || s["weight"] != 1.0 || s["why"] == "" {
			t.Errorf("share %v", s)
		}
	})
	t.Run("workload", func(t *testing.T) {
		out := m.Agent.Run("explain", "workload", "-o", "wide", "prod/canary")
		for _, want := range []string{
			"rule 0 of GRPCRoute prod/split routes to ReplicaSet/canary-1: service is shop.New",
			`rule 1 of GRPCRoute prod/split routes to ReplicaSet/canary-1: service is shop.Web, method is Say, header x-canary is "yes"`,
			"rule 0 of GRPCRoute shop/mine routes to ReplicaSet/canary-1: all calls",
			"rule 12 of GRPCRoute prod/split fails its calls: UnsupportedValue: ",
		} {
			if strings.Count(out, want) != 1 {
				t.Errorf("explain workload does not say %q once:\n%s", want, out)
			}
		}
	})
	t.Run("workload that only routes reach", func(t *testing.T) {
		for _, args := range [][]string{{"workload", "prod/rest"}, {"pod", "prod/rest-1-a"}} {
			line, _, _ := strings.Cut(m.Agent.Run("explain", args[0], "-o", "wide", args[1]), "\n")
			if !strings.Contains(line, "; also reachable through ") || !strings.Contains(line, "HTTPRoute prod/rest") {
				t.Errorf("explain %s says %q, not by which route calls come", args[0], line)
			}
		}
	})
	t.Run("usage", func(t *testing.T) {
		testbed.CheckRefused(t, 2, "--http-method", nil, "explain", "call", "--from", "shop/me", "--http-method", "G T", "/a", "--admin-socket", m.AdminSocket)
		testbed.CheckRefused(t, 2, "NAME=VALUE", nil, "explain", "call", "--from", "shop/me", "--header", "x", "/a", "--admin-socket", m.AdminSocket)
		testbed.CheckRefused(t, 2, "pass the target to --authority", nil, "explain", "call", "--from", "shop/me", "xds:///cart:80")
	})
}
