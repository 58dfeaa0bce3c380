//go:build integration

package routes_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// CheckNothingDrained checks that Envoy has rejected and drained nothing, and that its egress
// listener is unchanged. listeners is the listener from an earlier ConfigDump.
func CheckNothingDrained(e *testbed.Sidecar, listeners string) {
	e.T.Helper()
	e.CheckInSync()
	for name, value := range e.Stats("total_filter_chains_draining|listener_manager.listener_modified|total_listeners_draining") {
		if value != "0" {
			e.T.Errorf("%s is %s", name, value)
		}
	}
	if now := e.ConfigDump()["dynamic_listeners egress"]; now != listeners {
		e.T.Errorf("the listener was\n%s\nand is\n%s", listeners, now)
	}
}

func TestGRPCRouteSelectsBackends(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		stable, _ := m.Serve("web-1-a", []string{"shop.Web"})
		canary, _ := m.Serve("canary-1-a", []string{"shop.Web", "shop.New"})
		m.AddService("web", stable)
		m.AddService("canary", canary)
		m.Apply()
		e := m.StartSidecar(t, api, "prod/me")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "web-1-a")
		listeners := e.ConfigDump()["dynamic_listeners egress"]
		testbed.WaitAnsweredBy(t, m.DialAuthority("web.prod"), "shop.Web", "web-1-a")
		m.WaitCallFails("web.prod", "shop.New", codes.Unimplemented, "port 80 of Service prod/web does not serve it")

		m.SetRoute("GRPCRoute", "prod", "split", "web", `
  - matches: [{method: {service: shop.New}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{method: {service: shop.Web}, headers: [{name: x-canary, value: "yes"}]}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{method: {service: shop.Web, method: Say}}]
    backendRefs: [{name: web, port: 80}]
  - matches: [{method: {service: shop.Gone}}]
    backendRefs: [{name: missing, port: 80}]
`)
		m.Apply()
		for _, authority := range []string{
			"web", "web:80", "web.", "web.prod", "web.prod.:80", "WEB.prod.svc", "web.prod.svc.cluster.local",
			"web.prod.svc.cluster.local.:80", "10.96.0.1", "10.96.0.1:80",
		} {
			conn := m.DialAuthority(authority)
			testbed.WaitAnsweredBy(t, conn, "shop.New", "canary-1-a")
			testbed.WaitAnsweredBy(t, conn, "shop.Web", "web-1-a")
		}
		m.WaitCallFails("web.prod", "shop.Gone", codes.Unavailable, "no backend that can be called")
		// No rule matches the call, and the Service has no such port.
		m.WaitCallFails("web.prod", "shop.Other", codes.Unimplemented, "")
		m.WaitCallFails("web.prod:81", "shop.Web", codes.Unavailable, "Service prod/web has no TCP port 81 (available ports: 80)")
		// The route does not apply to calls that name no Service.
		testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "web-1-a")

		CheckNothingDrained(e, listeners)
		m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
		m.RouteObjects = nil
		m.Apply()
		m.WaitCallFails("web.prod", "shop.New", codes.Unimplemented, "port 80 of Service prod/web does not serve it")
		rig.Eventually(t, testbed.Timeout, func() error {
			for key := range e.ConfigDump() {
				if strings.Contains(key, "backend/") {
					return errors.New(key + " still exists")
				}
			}
			return nil
		})
		CheckNothingDrained(e, listeners)
		m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
	})
}

func TestConsumerRouteAppliesToItsNamespaceOnly(t *testing.T) {
	m := testbed.NewRouteNode(t)
	web := m.StartHTTPServer("web-1-a", testbed.EchoHandler("web"))
	mine := m.StartHTTPServer("mine-1-a", testbed.EchoHandler("mine"))
	m.AddService("web", web)
	m.AddService("mine", mine)
	m.SetRoute("HTTPRoute", "prod", "producer", "web", "  - backendRefs: [{name: web, port: 80}]\n")
	m.Apply()
	e := m.StartSidecar(t, "delta", "shop/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/a"}, "200 web GET /a")
	m.WaitResponse(testbed.HTTPRequest{Host: "web", Path: "/a"}, "415") // shop has no Service web and no route
	listeners := e.ConfigDump()["dynamic_listeners egress"]
	m.SetRoute("HTTPRoute", "shop", "consumer", "web", `
  - matches: [{path: {type: Exact, value: /a}}]
    backendRefs: [{name: mine, namespace: prod, port: 80}]
`)
	// Consumer routes of other namespaces do not apply.
	m.SetRoute("HTTPRoute", "other", "consumer", "web", "  - backendRefs: [{name: missing, port: 80}]\n")
	m.Apply()
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/a"}, "200 mine GET /a")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/b"}, "404") // consumer and producer routes are not merged
	delete(m.RouteObjects, "HTTPRouteshopconsumer")
	m.Apply()
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/b"}, "200 web GET /b")
	CheckNothingDrained(e, listeners)
}

func TestInvalidBackendFailsItsShareOfTheCalls(t *testing.T) {
	m := testbed.NewRouteNode(t)
	for _, name := range []string{"a", "b"} {
		m.AddService(name, m.StartHTTPServer(name+"-1-a", testbed.EchoHandler(name)))
	}
	m.AddService("empty")
	m.SetRoute("HTTPRoute", "prod", "split", "a", `
  - matches: [{path: {value: /split}}]
    backendRefs: [{name: a, port: 80, weight: 7}, {name: b, port: 80, weight: 2}, {name: gone, port: 80, weight: 1}, {name: b, port: 99, weight: 0}]
  - matches: [{path: {value: /gone}}]
    backendRefs: [{name: gone, port: 80}]
  - matches: [{path: {value: /port}}]
    backendRefs: [{name: b, port: 99}]
  - matches: [{path: {value: /kind}}]
    backendRefs: [{name: b, port: 80, kind: Bucket, group: example.com}]
  - matches: [{path: {value: /zero}}]
    backendRefs: [{name: b, port: 80, weight: 0}]
  - matches: [{path: {value: /none}}]
  - matches: [{path: {value: /empty}}]
    backendRefs: [{name: empty, port: 80}]
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	for path, code := range map[string]int{"/gone": 500, "/port": 500, "/kind": 500, "/zero": 500, "/none": 500, "/empty": 503, "/other": 404} {
		if got, body, err := m.Request(testbed.HTTPRequest{Host: "a.prod", Path: path}); got != code {
			t.Errorf("%s: %d %s, %v; want %d", path, got, body, err, code)
		}
	}
	got := map[string]int{}
	for range 6000 {
		code, body, err := m.Request(testbed.HTTPRequest{Host: "a.prod", Path: "/split"})
		if err != nil {
			t.Fatal(err)
		}
		who, _, _ := strings.Cut(body, " ")
		if code != 200 {
			who = fmt.Sprint(code)
		}
		got[who]++
	}
	if err := rig.CheckShares(got, map[string]float64{"a": 0.7, "b": 0.2, "500": 0.1}); err != nil {
		t.Error(err)
	}
	e.CheckInSync()
}

func TestFiltersTimeoutsAndRetriesOfARule(t *testing.T) {
	m := testbed.NewRouteNode(t)
	web := m.StartHTTPServer("web-1-a", testbed.EchoHandler("web", "x-set", "x-add", "x-gone"))
	slow := m.StartHTTPServer("slow-1-a", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	tries := make(chan string, 100)
	flaky := m.StartHTTPServer("flaky-1-a", func(w http.ResponseWriter, r *http.Request) {
		tries <- r.URL.Path
		w.WriteHeader(http.StatusConflict)
	})
	m.AddService("web", web)
	m.AddService("slow", slow)
	m.AddService("flaky", flaky)
	backend := "backendRefs: [{name: web, port: 80}]"
	path := func(kind, p string) string {
		return fmt.Sprintf("  - matches: [{path: {type: %s, value: %q}}]\n    ", kind, p)
	}
	m.SetRoute("HTTPRoute", "prod", "filters", "web", path("PathPrefix", "/headers")+backend+`
    filters:
    - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-set, value: "100%"}], add: [{name: x-add, value: more}], remove: [x-gone]}}
`+path("PathPrefix", "/rewrite")+backend+`
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
`+path("PathPrefix", "/base/")+backend+`
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
`+path("PathPrefix", "/full")+backend+`
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: '/a\1b'}}}]
`+path("PathPrefix", "/redirect")+`filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org, scheme: https, statusCode: 301}}]
`+path("PathPrefix", "/moved/")+`filters: [{type: RequestRedirect, requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}, port: 8080}}]
`+path("Exact", "/exact")+backend+`
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
`+path("RegularExpression", "/re/[0-9]+")+backend+`
`+path("RegularExpression", "/re/[0-9a-z]{300}")+backend+`
`+path("Exact", "/timeout")+`backendRefs: [{name: slow, port: 80}]
    timeouts: {request: 50ms}
`+path("Exact", "/backend-timeout")+`backendRefs: [{name: slow, port: 80}]
    timeouts: {backendRequest: 50ms}
`+path("Exact", "/retry")+`backendRefs: [{name: flaky, port: 80}]
    retry: {codes: [409], attempts: 5, backoff: 1ms}
`+path("Exact", "/once")+`backendRefs: [{name: flaky, port: 80}]
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	for _, c := range []struct{ path, want string }{
		{"/headers?a=b", "200 web GET /headers?a=b x-set=100% x-add=mine,more x-gone=-"},
		{"/rewrite", "200 web GET /new x-set=- x-add=mine x-gone=mine"},
		{"/rewrite/x?a=b", "200 web GET /new/x?a=b x-set=- x-add=mine x-gone=mine"},
		{"/base", "200 web GET / x-set=- x-add=mine x-gone=mine"},
		{"/base?a=b", "200 web GET /?a=b x-set=- x-add=mine x-gone=mine"},
		{"/base/x", "200 web GET /x x-set=- x-add=mine x-gone=mine"},
		{"/based", "404"},
		{"/full/x?a=b", `200 web GET /a\1b?a=b x-set=- x-add=mine x-gone=mine`},
		{"/redirect/x", "301 https://example.org/redirect/x"},
		{"/moved/x", "302 http://web.prod:8080/x"},
		{"/re/12", "200 web GET /re/12 x-set=- x-add=mine x-gone=mine"},
		{"/re/1a", "404"},
		{"/timeout", "504 upstream request timeout"},
		{"/backend-timeout", "504 upstream request timeout"},
	} {
		m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: c.path, Headers: map[string]string{"x-gone": "mine", "x-add": "mine"}}, c.want)
	}
	if code, _, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/exact"}); code != 500 {
		t.Errorf("ReplacePrefixMatch on an Exact match: %d, %v; want 500", code, err)
	}
	for path, want := range map[string]int{"/retry": 6, "/once": 1} {
		m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: path}, "409")
		for range want {
			select {
			case got := <-tries:
				if got != path {
					t.Errorf("a try of %s, want %s", got, path)
				}
			case <-time.After(testbed.Timeout):
				t.Fatalf("fewer than %d tries of %s", want, path)
			}
		}
	}
	if len(tries) > 0 {
		t.Errorf("%d tries too many", len(tries))
	}
	e.CheckInSync()
	m.Agent.WaitAccepted("prod/me", "rds")
}

// Each change replaces the cluster of a route. A client must get the new cluster before the new
// route, and lose the old cluster after the old route.
func TestRouteMovedUnderLoadLosesNoCall(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		blue, _ := m.Serve("blue-1-a", []string{"shop.Web"})
		green, _ := m.Serve("green-1-a", []string{"shop.Web"})
		m.AddService("shop")
		m.AddService("blue", blue)
		m.AddService("green", green)
		move := func(to string) {
			m.SetRoute("GRPCRoute", "prod", "move", "shop", fmt.Sprintf("  - backendRefs: [{name: %s, port: 80}]\n", to))
			m.Apply()
		}
		move("blue")
		e := m.StartSidecar(t, api, "prod/me")
		conn := m.DialAuthority("shop.prod")
		testbed.WaitAnsweredBy(t, conn, "shop.Web", "blue-1-a")
		listeners := e.ConfigDump()["dynamic_listeners egress"]
		answered, stop := fixture.CallWithoutPause(t, conn, "shop.Web")
		for range 10 {
			move("green")
			testbed.WaitAnsweredBy(t, conn, "shop.Web", "green-1-a")
			move("blue")
			testbed.WaitAnsweredBy(t, conn, "shop.Web", "blue-1-a")
		}
		stop()
		if answered() < 100 {
			t.Errorf("only %d calls were made", answered())
		}
		CheckNothingDrained(e, listeners)
		m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
	})
}
