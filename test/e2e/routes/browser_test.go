//go:build integration

package routes_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Send sends a request to Service prod/web, and returns the response and its body.
func Send(m *testbed.RouteNode, method, path string, headers map[string]string) (*http.Response, string) {
	m.T.Helper()
	req, err := http.NewRequestWithContext(testbed.WithTimeout(m.T), method, fmt.Sprintf("http://127.0.0.1:%d%s", m.EgressPort, path), nil)
	if err != nil {
		m.T.Fatal(err)
	}
	req.Host = "web.prod"
	for k, v := range headers {
		req.Header.Set(k, v)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		m.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		m.T.Fatal(err)
	}
	return resp, string(body)
}

func TestCORSFilterSaysWhichPagesMayReadAnswers(t *testing.T) {
	m := testbed.NewRouteNode(t)
	m.AddService("web", m.StartHTTPServer("web-1-a", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Access-Control-Allow-Origin", "https://by-the-backend.example")
		w.Header().Set("Access-Control-Allow-Credentials", "true")
		fmt.Fprintf(w, "web %s", r.Method)
	}))
	m.SetRoute("HTTPRoute", "prod", "cors", "web", `
  - matches: [{path: {value: /listed}}]
    backendRefs: [{name: web, port: 80}]
    filters:
    - type: CORS
      cors:
        allowOrigins: ["https://www.foo.com", "https://*.bar.com", "http://port.com:80", "http://*:8080"]
        allowMethods: [GET, PUT]
        allowHeaders: [X-One, "x-100%"]
        exposeHeaders: [x-two]
        allowCredentials: true
        maxAge: 3600
  - matches: [{path: {value: /any}, method: PUT}]
    backendRefs: [{name: web, port: 80}]
    filters: [{type: CORS, cors: {allowOrigins: ["*"], allowMethods: ["*"], allowHeaders: ["*"], exposeHeaders: ["*"]}}]
  - backendRefs: [{name: web, port: 80}]
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/listed"}, "200 web GET")
	const (
		listed = " methods=GET, PUT headers=X-One, x-100% expose=x-two age=3600 credentials=true"
		none   = " methods=- headers=- expose=- age=- credentials=-"
		any    = " methods=PUT headers=x-a, x-b expose=* age=5 credentials=-"
	)
	for _, c := range []struct{ method, path, origin, requested, want string }{
		{"OPTIONS", "/listed", "https://www.foo.com", "PUT", "204  origin=https://www.foo.com" + listed},
		{"OPTIONS", "/listed/x", "https://a.b.bar.com", "PUT", "204  origin=https://a.b.bar.com" + listed},
		{"OPTIONS", "/listed", "http://port.com", "PUT", "204  origin=http://port.com" + listed},
		{"OPTIONS", "/listed", "http://x.org:8080", "PUT", "204  origin=http://x.org:8080" + listed},
		{"OPTIONS", "/listed", "https://bar.com", "PUT", "204  origin=-" + none},
		{"OPTIONS", "/listed", "https://www.foo.com:8443", "PUT", "204  origin=-" + none},
		{"OPTIONS", "/listed", "https://a.bar.com:8443", "PUT", "204  origin=-" + none},
		{"OPTIONS", "/listed", "https://www.foo.com", "", "200 web OPTIONS origin=https://www.foo.com methods=- headers=- expose=x-two age=- credentials=true"},
		{"GET", "/listed", "https://www.foo.com", "", "200 web GET origin=https://www.foo.com methods=- headers=- expose=x-two age=- credentials=true"},
		{"GET", "/listed", "https://evil.example", "", "200 web GET origin=-" + none},
		{"GET", "/listed", "", "", "200 web GET origin=-" + none},
		{"OPTIONS", "/any", "https://x.org", "PUT", "204  origin=https://x.org" + any},
		{"PUT", "/any", "https://x.org", "", "200 web PUT origin=https://x.org methods=- headers=- expose=* age=- credentials=-"},
		// A rule without the filter leaves CORS to the backend.
		{"OPTIONS", "/any", "https://x.org", "GET", "200 web OPTIONS origin=https://by-the-backend.example methods=- headers=- expose=- age=- credentials=true"},
	} {
		headers := map[string]string{}
		if c.origin != "" {
			headers["Origin"] = c.origin
		}
		if c.requested != "" {
			headers["Access-Control-Request-Method"], headers["Access-Control-Request-Headers"] = c.requested, "x-a, x-b"
		}
		resp, body := Send(m, c.method, c.path, headers)
		got := fmt.Sprintf("%d %s", resp.StatusCode, body)
		for _, h := range [][2]string{
			{"origin", "Allow-Origin"}, {"methods", "Allow-Methods"}, {"headers", "Allow-Headers"},
			{"expose", "Expose-Headers"}, {"age", "Max-Age"}, {"credentials", "Allow-Credentials"},
		} {
			got += fmt.Sprintf(" %s=%s", h[0], cmp.Or(strings.Join(resp.Header.Values("Access-Control-"+h[1]), " and "), "-"))
		}
		if got != c.want {
			t.Errorf("%s %s from %q for %q:\n%s, want\n%s", c.method, c.path, c.origin, c.requested, got, c.want)
		}
	}
	e.CheckInSync()
	m.Agent.WaitAccepted("prod/me", "rds")
}

func TestCallsOfASessionGoToOneEndpoint(t *testing.T) {
	m := testbed.NewRouteNode(t)
	pods := map[string]*corev1.Pod{}
	for _, name := range []string{"a", "b", "c"} {
		pods[name] = m.StartHTTPServer(name+"-1-a", testbed.EchoHandler(name))
	}
	m.AddService("web", pods["a"], pods["b"], pods["c"])
	m.SetRoute("HTTPRoute", "prod", "sessions", "web", `
  - matches: [{path: {value: /cookie}}]
    backendRefs: [{name: web, port: 80}]
    sessionPersistence: {absoluteTimeout: 1h, cookieConfig: {lifetimeType: Permanent}}
  - matches: [{path: {value: /header}}]
    backendRefs: [{name: web, port: 80}]
    sessionPersistence: {type: Header, sessionName: x-session}
  - matches: [{path: {value: /v1.7/cookie}}]
    backendRefs: [{name: web, port: 80}]
    sessionPersistence: {absoluteTimeout: 2h, cookie: {name: basket, path: /v1.7, lifetimeType: Permanent}}
  - matches: [{path: {value: /v1.7/header}}]
    backendRefs: [{name: web, port: 80}]
    sessionPersistence: {type: Header, header: {name: x-session}}
  - backendRefs: [{name: web, port: 80}]
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	rig.Eventually(t, testbed.Timeout, func() error {
		if code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/"}); code != 200 {
			return fmt.Errorf("%d %s, %w", code, body, err)
		}
		return nil
	})
	wantCookie := map[string]string{"/cookie": "session-prod-sessions-0 3600 /", "/v1.7/cookie": "basket 7200 /v1.7"}
	// call returns who answers, and the headers of the next call of the session.
	call := func(path string, session map[string]string) (string, map[string]string) {
		t.Helper()
		resp, body := Send(m, "GET", path, session)
		if resp.StatusCode != 200 {
			t.Fatalf("%s: %d %s", path, resp.StatusCode, body)
		}
		who, _, _ := strings.Cut(body, " ")
		if cookies := resp.Cookies(); len(cookies) > 0 {
			c := cookies[0]
			if got := fmt.Sprintf("%s %d %s", c.Name, c.MaxAge, c.Path); got != wantCookie[path] {
				t.Errorf("%s: cookie is %q, want %q", path, got, wantCookie[path])
			}
			return who, map[string]string{"Cookie": c.Name + "=" + c.Value}
		}
		if v := resp.Header.Get("x-session"); v != "" {
			return who, map[string]string{"x-session": v}
		}
		return who, nil
	}
	seen := map[string]bool{}
	for range 45 {
		who, session := call("/", nil)
		seen[who] = true
		if session != nil {
			t.Errorf("a session without a policy: %v", session)
		}
	}
	if len(seen) != 3 {
		t.Errorf("calls without a session are answered by %v", seen)
	}
	sessions := map[string]map[string]string{}
	first := ""
	for _, path := range []string{"/cookie", "/header", "/v1.7/cookie", "/v1.7/header"} {
		who, session := call(path, nil)
		for first != "" && who != first { // all sessions are with the same pod
			who, session = call(path, nil)
		}
		if session == nil {
			t.Fatalf("%s: no session", path)
		}
		first, sessions[path] = who, session
		for range 30 {
			if again, _ := call(path, session); again != who {
				t.Fatalf("%s: a call of a session with %s is answered by %s", path, who, again)
			}
		}
	}

	// The sessions go on with another pod when theirs is gone.
	m.Remove(pods[first])
	delete(pods, first)
	left := testbed.NewService("web", 1, "api", slices.Collect(maps.Values(pods))...)[1:]
	m.ServiceObjects["web"] = append(m.ServiceObjects["web"][:1:1], left...)
	m.Apply()
	for path, session := range sessions {
		rig.Eventually(t, testbed.Timeout, func() error {
			who, next := call(path, session)
			if who == first {
				return fmt.Errorf("%s: still answered by %s", path, who)
			}
			if again, _ := call(path, next); again != who {
				t.Errorf("%s: the new session with %s is answered by %s", path, who, again)
			}
			return nil
		})
	}
	e.CheckInSync()
	m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
}

func TestSessionKeepsOnePodOfEachBackendDuringACanary(t *testing.T) {
	m := testbed.NewRouteNode(t)
	for _, service := range []string{"web", "canary"} {
		var pods []*corev1.Pod
		for _, suffix := range []string{"a", "b", "c"} {
			pods = append(pods, m.StartHTTPServer(service+"-1-"+suffix, testbed.EchoHandler(service+"-"+suffix)))
		}
		m.AddService(service, pods...)
	}
	setCanaryWeight := func(weight int) {
		m.SetRoute("HTTPRoute", "prod", "web", "web", fmt.Sprintf(`
  - backendRefs: [{name: web, port: 80, weight: 1}, {name: canary, port: 80, weight: %d}]
    sessionPersistence: {cookie: {name: basket}}`, weight))
		m.Apply()
	}
	cookies, answers := map[string]string{}, map[string]int{}
	call := func() (who string) {
		var header []string
		for name, value := range cookies {
			header = append(header, name+"="+value)
		}
		resp, body := Send(m, "GET", "/", map[string]string{"Cookie": strings.Join(header, "; ")})
		if resp.StatusCode != 200 {
			t.Fatalf("%d %s", resp.StatusCode, body)
		}
		for _, c := range resp.Cookies() {
			cookies[c.Name] = c.Value
		}
		who, _, _ = strings.Cut(body, " ")
		answers[who]++
		return who
	}

	setCanaryWeight(0)
	sidecar := m.StartSidecar(t, "delta", "prod/me")
	rig.Eventually(t, testbed.Timeout, func() error {
		if code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/"}); code != 200 {
			return fmt.Errorf("%d %s, %w", code, body, err)
		}
		return nil
	})
	stable := call()
	setCanaryWeight(1)
	rig.Eventually(t, testbed.Timeout, func() error {
		if who := call(); !strings.HasPrefix(who, "canary-") {
			return fmt.Errorf("%s answered", who)
		}
		return nil
	})
	clear(answers)
	for range 100 {
		call()
	}
	if len(answers) != 2 || answers[stable] == 0 {
		t.Errorf("the session began with %s, and its calls reached %v", stable, answers)
	}
	sidecar.CheckInSync()
}

// The client ignores Max-Age, so only the sidecar can end the session.
func TestSessionCookieExpiresAfterItsAbsoluteTimeout(t *testing.T) {
	m := testbed.NewRouteNode(t)
	m.AddService("web", m.StartHTTPServer("web-1-a", testbed.EchoHandler("web")))
	m.SetRoute("HTTPRoute", "prod", "web", "web", `
  - backendRefs: [{name: web, port: 80}]
    sessionPersistence: {absoluteTimeout: 1s, cookie: {name: basket, lifetimeType: Session}}`)
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/"}, "200 web GET /")

	first, _ := Send(m, "GET", "/", nil)
	if len(first.Cookies()) != 1 {
		t.Fatalf("the first response sets the cookies %v", first.Cookies())
	}
	session := map[string]string{"Cookie": "basket=" + first.Cookies()[0].Value}
	rig.Eventually(t, testbed.Timeout, func() error {
		if resp, _ := Send(m, "GET", "/", session); len(resp.Cookies()) == 0 {
			return errors.New("the sidecar still continues the session")
		}
		return nil
	})
}
