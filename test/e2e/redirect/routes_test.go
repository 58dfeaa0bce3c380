//go:build integration

package redirect_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// get sends a request on a new connection from the caller's pod, and returns the status code with
// the body, or with the location of a redirect.
func get(c *testbed.Caller, addr, host, path string) string {
	client := http.Client{
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			// Until the sidecar accepts connections, the dial goes to the ClusterIP and hangs. Leave waitGet time to retry.
			ctx, cancel := context.WithTimeout(ctx, testbed.Timeout/6)
			defer cancel()
			return c.Network.Dial(ctx, "tcp", addr)
		}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	req, err := http.NewRequestWithContext(testbed.WithTimeout(c.T), "GET", "http://"+host+path, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s%s", resp.StatusCode, resp.Header.Get("Location"), body))
}

func waitGet(c *testbed.Caller, addr, host, path, want string) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		if got := get(c, addr, host, path); got != want {
			return fmt.Errorf("%s%s at %s: %q, want %q", host, path, addr, got, want)
		}
		return nil
	})
}

// Routes are matched by the dialed address, regardless of the Host header. A non-gRPC port is redirected only if it has
// a route.
func TestRoutesApplyToRedirectedCalls(t *testing.T) {
	n, one, _ := redirectedShop(t)
	serve := func(name, addr string) *corev1.Pod {
		n.Network.Claim(t, addr)
		l := rig.Listen(t, n.Network, addr+":8080")
		s := &http.Server{Handler: testbed.EchoHandler(name, "Fingerpost-To")}
		go func() { _ = s.Serve(l) }()
		t.Cleanup(func() { s.Close() })
		p := testbed.NewPod(name, addr, 8080)
		p.Spec.Containers[0].Ports[0].Name = "http"
		return n.Add(p)
	}
	web, next := serve("web-1-a", "10.77.5.11"), serve("next-1-a", "10.77.5.12")
	for i, s := range []struct {
		name string
		pod  *corev1.Pod
	}{{"web", web}, {"next", next}} {
		objects := testbed.NewService(s.name, 0, "http", s.pod)
		objects[0].(*corev1.Service).Spec.ClusterIP = fmt.Sprintf("10.96.0.%d", 20+i)
		n.Objects = append(n.Objects, objects...)
	}
	// This server receives the connections that are not redirected.
	n.StartHostServer("directly-too", "10.96.0.20:80", "shop.Users")
	routeless := len(n.Objects)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	if got := get(one, "10.96.0.20:80", "web", "/"); strings.HasPrefix(got, "200 ") {
		t.Errorf("a call to a port without a route is redirected: %s", got)
	}

	answered, stop := fixture.CallWithoutPause(t, one.Dial("10.96.0.10:80", "users"), "shop.Users")
	defer stop()
	testbed.WaitMoreCalls(t, answered)
	n.Objects = append(n.Objects,
		testbed.NewRoute(t, "HTTPRoute", "prod", "web", "web", `
  - matches: [{path: {type: PathPrefix, value: /next}}]
    backendRefs: [{name: next, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /away}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org, statusCode: 302}}]
  - matches: [{path: {type: PathPrefix, value: /here}}]
    backendRefs: [{name: web, port: 80}]
`),
		testbed.NewRoute(t, "GRPCRoute", "prod", "users", "users", `
  - matches: [{method: {service: shop.Users}}]
    backendRefs: [{name: users-canary, port: 80}]
`))
	n.Write()
	for _, host := range []string{"web", "next.prod", "anything.example"} {
		waitGet(one, "10.96.0.20:80", host, "/next", "200 next-1-a GET /next Fingerpost-To=-")
		waitGet(one, "10.96.0.20:80", host, "/here/1", "200 web-1-a GET /here/1 Fingerpost-To=-")
		waitGet(one, "10.96.0.20:80", host, "/away", "302 http://example.org/away")
		waitGet(one, "10.96.0.20:80", host, "/", "404")
	}
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "canary-1-a")
	WaitAnsweredBy(one, "10.96.0.11:80", "shop.Users", "canary-1-a")
	// A pod's own address has no routes.
	WaitAnsweredBy(one, "10.77.5.1:50051", "shop.Users", "users-1-a")

	rig.Eventually(t, testbed.Timeout, func() error {
		out, errs, _ := testbed.RunCommand(t, "tap", "prod/web", "--failed", "--since=5m", "--watch=false", "-o=json",
			"--admin-socket", a.AdminSocket)
		if !strings.Contains(out, `"authority":"anything.example","service":"prod/web"`) {
			return fmt.Errorf("the unmatched request is not attributed to the dialed Service:\n%s%s", out, errs)
		}
		return nil
	})

	// No call fails while routes are removed and added.
	all := n.Objects
	for range 3 {
		n.Objects = all[:routeless]
		n.Write()
		WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
		n.Objects = all
		n.Write()
		WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "canary-1-a")
	}
	t.Logf("%d calls meanwhile", answered())
}
