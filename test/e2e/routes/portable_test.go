//go:build integration

package routes_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Routes as they are written for other meshes, each on its own Service.
func TestRoutesOfOtherMeshesWorkOrFail(t *testing.T) {
	const uuid = "0f8fad5b-d9cb-469f-a165-70867728950e"
	const toCanary, rest = "backendRefs: [{name: canary, port: 80}]", "\n  - backendRefs: [{name: stable, port: 80}]"
	const say, auth = "matches: [{method: {method: Say}}]", "filters: [{type: ExtensionRef, extensionRef: {group: a.b, kind: C, name: d}}]"
	header := func(re string) string {
		return fmt.Sprintf("{matches: [{headers: [{type: RegularExpression, name: tenant, value: '%s'}]}], %s}", re, toCanary)
	}
	cases := []struct{ name, rules, backend, message, fact string }{
		{name: "anchors", rules: "{matches: [{method: {type: RegularExpression, service: '^shop.Cart$', method: '^Get$|^Sa.*$'}}], " + toCanary + "}" + rest, backend: "canary"},
		{name: "long-expression", rules: header("[0-9a-f-]{36}") + rest, backend: "canary"},
		{name: "leading-dot", rules: "{matches: [{method: {service: .shop.Cart}}], " + toCanary + "}" + rest, backend: "canary"},
		{name: "group-core", rules: "backendRefs: [{group: core, kind: Service, name: canary, port: 80}]", backend: "canary"},
		{name: "session", rules: "{" + say + ", sessionPersistence: {type: Memory}, " + toCanary + "}" + rest, backend: "canary",
			fact: `is served without an unsupported part: sessionPersistence is ignored: unsupported type "Memory"`},
		{name: "guard", rules: "{" + say + ", " + auth + ", " + toCanary + "}" + rest,
			message: `rule 0 of GRPCRoute prod/guard cannot be applied: unsupported filter "ExtensionRef"`, fact: "fails its calls"},
		{name: "only-guard", rules: "{" + auth + ", " + toCanary + "}", message: `unsupported filter "ExtensionRef"`, fact: "fails its calls"},
		{name: "backend-guard", rules: "{" + say + ", backendRefs: [{name: canary, port: 80, " + auth + "}]}" + rest,
			message: "has no backend that can be called", fact: "fails its calls to port 80 of Service prod/canary"},
		{name: "lookahead", rules: header("(?!x).*") + rest, message: "use RE2 syntax", fact: "fails its calls"},
		{name: "lookahead-elsewhere", rules: header("1(?!x).*") + rest, backend: "stable", fact: "fails its calls"},
	}
	m := testbed.NewRouteNode(t)
	stable, _ := m.Serve("stable-1-a", []string{"shop.Cart"})
	canary, _ := m.Serve("canary-1-a", []string{"shop.Cart"})
	m.AddService("stable", stable)
	m.AddService("canary", canary)
	for _, c := range cases {
		m.AddService(c.name, stable)
		m.SetRoute("GRPCRoute", "prod", c.name, c.name, "  - "+c.rules)
	}
	spec := m.RouteObjects["GRPCRoute"+"prod"+"group-core"].(map[string]any)["spec"].(map[string]any)
	spec["parentRefs"].([]any)[0].(map[string]any)["group"] = "core"
	m.AddService("split")
	m.SetRoute("GRPCRoute", "prod", "split", "split", "  - backendRefs: [{name: gone, port: 80}, {name: stable, port: 80}]")
	m.Apply()
	sidecar := m.StartSidecar(t, "delta", "prod/me")
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), "tenant", uuid)
			for client, conn := range map[string]*grpc.ClientConn{
				"sidecar": m.DialSidecar(t, nil, c.name), "proxyless": m.DialProxyless(t, "prod/app", c.name),
			} {
				got, err := demo.Say(ctx, conn, "shop.Cart")
				isRight := got == c.backend+"-1-a"
				if s := status.Convert(err); c.backend == "" {
					isRight = s.Code() == codes.Unavailable && (client == "proxyless" || strings.Contains(s.Message(), c.message))
				}
				if !isRight {
					t.Errorf("%s: %q, %v; want %q or an error with %q", client, got, err, c.backend, c.message)
				}
			}
			out := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/me", "--authority", c.name, "--header", "tenant="+uuid, "/shop.Cart/Say")
			if !strings.Contains(out, c.fact) || !strings.Contains(out, c.message) || !strings.Contains(out, c.backend) {
				t.Errorf("explain call does not say %q, %q and %q:\n%s", c.fact, c.message, c.backend, out)
			}
		})
	}
	m.WaitCallFails("split", "shop.Cart", codes.Unavailable,
		"rule 0 of GRPCRoute prod/split selected port 80 of Service prod/gone, which cannot be called")
	m.Agent.WaitLogged("route rule cannot be applied; its calls fail")
	sidecar.CheckInSync()
}

func TestRuleRetriesTimeoutsResetsAndGRPCStatuses(t *testing.T) {
	m := testbed.NewRouteNode(t)
	var attempts atomic.Int32
	isFirst := func() bool { return attempts.Add(1) == 1 }
	m.AddService("web", m.StartHTTPServer("web-1-a", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodGet: // the agent's reflection query
		case !isFirst():
			fmt.Fprint(w, "retried")
		case strings.HasSuffix(r.URL.Path, "/timeout"):
			<-r.Context().Done()
		default:
			panic(http.ErrAbortHandler)
		}
	}))
	var code atomic.Uint32
	pod, _ := m.Serve("cart-1-a", []string{"shop.Cart"}, grpc.UnaryInterceptor(
		func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if codes.Code(code.Load()) == codes.DeadlineExceeded {
				<-ctx.Done()
			}
			if isFirst() {
				return nil, status.Error(codes.Code(code.Load()), "first attempt")
			}
			return next(ctx, in)
		}))
	m.AddService("cart", pod)
	m.SetRoute("HTTPRoute", "prod", "web", "web", `
  - {matches: [{path: {value: /retry}}], timeouts: {backendRequest: 500ms}, retry: {attempts: 5}, backendRefs: [{name: web, port: 80}]}
  - {timeouts: {backendRequest: 500ms}, backendRefs: [{name: web, port: 80}]}`)
	m.SetRoute("HTTPRoute", "prod", "cart", "cart", "  - {retry: {attempts: 1, codes: [503, 429]}, backendRefs: [{name: cart, port: 80}]}")
	m.AddService("late", pod)
	m.SetRoute("HTTPRoute", "prod", "late", "late", "  - {timeouts: {request: 50ms}, backendRefs: [{name: late, port: 80}]}")
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	for path, want := range map[string]bool{"/retry/timeout": true, "/retry/reset": true, "/timeout": false, "/reset": false} {
		attempts.Store(0)
		if got, body, err := m.Request(testbed.HTTPRequest{Host: "web", Path: path}); err != nil || (body == "retried") != want {
			t.Errorf("%s: %d %s, %v; want a retry: %t", path, got, body, err, want)
		}
	}
	for client, conn := range map[string]*grpc.ClientConn{"sidecar": m.DialAuthority("cart"), "proxyless": m.DialProxyless(t, "prod/app", "cart")} {
		for first, want := range map[codes.Code]codes.Code{
			codes.Unavailable: codes.OK, codes.ResourceExhausted: codes.OK, codes.Internal: codes.Internal,
		} {
			attempts.Store(0)
			code.Store(uint32(first))
			if _, err := testbed.Call(t, conn, "shop.Cart"); status.Code(err) != want {
				t.Errorf("%s after %v: %v, want %v", client, first, err, want)
			}
		}
	}
	code.Store(uint32(codes.DeadlineExceeded))
	m.WaitCallFails("late", "shop.Cart", codes.DeadlineExceeded, "upstream request timeout")
}

func TestRuleLimitsHowOftenACallRuns(t *testing.T) {
	m := testbed.NewRouteNode(t)
	var runs atomic.Int32
	pod, _ := m.Serve("cart-1-a", []string{"shop.Cart"}, grpc.UnaryInterceptor(
		func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
			runs.Add(1)
			return nil, status.Error(codes.Unavailable, "always")
		}))
	pod.Annotations = map[string]string{annotations.RetryOn: "unavailable"} // the rule overrides it
	m.AddService("web", m.StartHTTPServer("web-1-a", func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/order" {
			runs.Add(1)
			panic(http.ErrAbortHandler)
		}
	}))
	m.SetRoute("HTTPRoute", "prod", "web", "web", "  - {retry: {attempts: 3}, backendRefs: [{name: web, port: 80}]}")
	cases := []struct {
		service, retry     string
		sidecar, proxyless int32
	}{
		{"never", "{attempts: 0, codes: [503]}", 1, 1},
		{"without-codes", "{attempts: 0}", 1, 1},
		{"default", "{codes: [503]}", 2, 2},
		{"often", "{attempts: 6, codes: [503], backoff: 1ms}", 7, 5},
	}
	for _, c := range cases {
		m.AddService(c.service, pod)
		m.SetRoute("HTTPRoute", "prod", c.service, c.service,
			fmt.Sprintf("  - {retry: %s, backendRefs: [{name: %s, port: 80}]}", c.retry, c.service))
	}
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")

	for _, c := range cases {
		m.WaitCallFails(c.service, "shop.Cart", codes.Unavailable, "always")
		check := func(client string, conn *grpc.ClientConn, want int32) {
			runs.Store(0)
			if _, err := testbed.Call(t, conn, "shop.Cart"); runs.Load() != want {
				t.Errorf("with %s, a %s call ran %d times, want %d: %v", c.retry, client, runs.Load(), want, err)
			}
		}
		check("sidecar", m.DialAuthority(c.service), c.sidecar)
		check("proxyless", m.DialProxyless(t, "prod/app", c.service), c.proxyless)
	}
	runs.Store(0)
	code, _, err := m.Request(testbed.HTTPRequest{Host: "web", Method: http.MethodPost, Path: "/order"})
	if runs.Load() != 1 {
		t.Errorf("a request that the server reset ran %d times: %d, %v", runs.Load(), code, err)
	}
}

// A port's name suggests gRPC, but its server speaks only HTTP/1.1.
func TestRouteKeepsHTTP1ForAPortWithAGRPCName(t *testing.T) {
	m := testbed.NewRouteNode(t)
	ports := map[string]string{"grpc-web": "", "grpc-web-public": "", "grpc-gateway": "", "grpc": "http"}
	for name, appProtocol := range ports {
		pod := m.StartHTTPServer(name+"-1-a", testbed.EchoHandler(name))
		pod.Spec.Containers[0].Ports[0].Name = name
		m.AddService(name, pod)
		port := &m.ServiceObjects[name][0].(*corev1.Service).Spec.Ports[0]
		if port.Name = name; appProtocol != "" {
			port.AppProtocol = &appProtocol
		}
		m.ServiceObjects[name][1].(*discoveryv1.EndpointSlice).Ports[0].Name = &name
		m.SetRoute("HTTPRoute", "prod", name, name, "  - backendRefs: [{name: "+name+", port: 80}]")
	}
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	for name := range ports {
		m.WaitResponse(testbed.HTTPRequest{Host: name, Method: "POST", Path: "/shop.Cart/Say",
			Headers: map[string]string{"content-type": "application/grpc-web+proto"}}, "200 "+name+" POST /shop.Cart/Say")
	}
}

func TestExactQueryMatchAcceptsEveryEncoding(t *testing.T) {
	m := testbed.NewRouteNode(t)
	for _, name := range []string{"web", "other"} {
		m.AddService(name, m.StartHTTPServer(name+"-1-a", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
	}
	m.SetRoute("HTTPRoute", "prod", "web", "web", `
  - matches: [{queryParams: [{name: q, value: 'a@b.c'}]}, {queryParams: [{name: q, value: 'é 1+1'}]}]
    backendRefs: [{name: other, port: 80}]
  - backendRefs: [{name: web, port: 80}]`)
	m.Apply()
	sidecar := m.StartSidecar(t, "delta", "prod/me")
	for value, want := range map[string]string{
		"a@b.c": "other", "a%40b.c": "other", "%C3%A9+1%2B1": "other", "%c3%a9%201+1": "other", "a@bxc": "web", "A@b.c": "web",
	} {
		m.WaitResponse(testbed.HTTPRequest{Host: "web", Path: "/?q=" + value}, "200 "+want)
		out := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/me", "--authority", "web", "/?q="+value)
		if !strings.Contains(out, "Service prod/"+want) || want == "web" && strings.Contains(out, "prod/other") {
			t.Errorf("%s: explain call does not choose %s:\n%s", value, want, out)
		}
	}
	sidecar.CheckInSync()
}
