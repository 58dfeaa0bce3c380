//go:build integration

package routes_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// copies counts the calls that a mirror got, by their path.
type copies struct {
	mu   sync.Mutex
	seen map[string]int
}

func (c *copies) add(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seen == nil {
		c.seen = map[string]int{}
	}
	c.seen[path]++
}

func (c *copies) of(path string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[path]
}

// wait waits until the mirror got at least n calls of the path.
func (c *copies) wait(t *testing.T, path string, n int) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := c.of(path); got < n {
			return fmt.Errorf("%d copies of %s, want %d", got, path, n)
		}
		return nil
	})
}

// The caller gets the backend's response, regardless of what happens to the mirrored requests.
func TestMirrorsGetCopiesOfRequests(t *testing.T) {
	m := testbed.NewRouteNode(t)
	m.AddService("web", m.StartHTTPServer("web-1-a", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "web %d", n)
	}))
	var got copies
	m.AddService("copy", m.StartHTTPServer("copy-1-a", func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		if err == nil {
			got.add(fmt.Sprintf("%s %s%s %d", r.Method, r.Host, r.RequestURI, n))
		}
		w.WriteHeader(http.StatusInternalServerError)
	}))
	end := make(chan struct{})
	t.Cleanup(func() { close(end) })
	m.AddService("hung", m.StartHTTPServer("hung-1-a", func(http.ResponseWriter, *http.Request) { <-end }))
	m.AddService("empty")
	mirror := func(service, share string) string {
		return fmt.Sprintf("{type: RequestMirror, requestMirror: {backendRef: {name: %s, port: 80}%s}}", service, share)
	}
	rule := func(path string, filters ...string) string {
		return fmt.Sprintf("  - matches: [{path: {value: %s}}]\n    backendRefs: [{name: web, port: 80}]\n    filters: [%s]\n", path, strings.Join(filters, ", "))
	}
	m.SetRoute("HTTPRoute", "prod", "mirrors", "web", rule("/all", mirror("hung", ""), mirror("gone", ""), mirror("empty", ""), mirror("copy", ""))+
		rule("/hung", mirror("hung", ""))+
		rule("/none", mirror("copy", ", percent: 0"))+
		rule("/some", mirror("copy", ", fraction: {numerator: 1, denominator: 4}")))
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/all"}, "200 web 0")
	got.wait(t, "GET web.prod/all 0", 1)

	// post sends a body of the size, and checks that the backend got it.
	post := func(path string, size int) {
		t.Helper()
		req, err := http.NewRequestWithContext(testbed.WithTimeout(t), "POST", fmt.Sprintf("http://127.0.0.1:%d%s", m.EgressPort, path), strings.NewReader(strings.Repeat("x", size)))
		if err != nil {
			t.Fatal(err)
		}
		req.Host = "web.prod"
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if want := fmt.Sprintf("web %d", size); string(body) != want || err != nil {
			t.Errorf("%s: answer %q, %v; want %q", path, body, err, want)
		}
	}
	const size = 1 << 20
	post("/all?a=b", size)
	got.wait(t, fmt.Sprintf("POST web.prod/all?a=b %d", size), 1)

	post("/hung", 8*size) // the mirror reads nothing

	const n = 2000
	for range n {
		for _, path := range []string{"/none", "/some"} {
			if code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: path}); code != 200 {
				t.Fatalf("%s: %d %s, %v", path, code, body, err)
			}
		}
	}
	// The tolerance is more than five standard deviations.
	got.wait(t, "GET web.prod/some 0", n/4-100)
	if some := got.of("GET web.prod/some 0"); some > n/4+100 {
		t.Errorf("%d copies of %d requests, want a fourth", some, n)
	}
	if none := got.of("GET web.prod/none 0"); none != 0 {
		t.Errorf("%d copies of requests that are not mirrored", none)
	}
	e.CheckInSync()
	m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")

	m.RouteObjects = nil
	m.Apply()
	rig.Eventually(t, testbed.Timeout, func() error {
		for key := range e.ConfigDump() {
			if strings.Contains(key, "mirror/") {
				return errors.New(key + " still exists")
			}
		}
		return nil
	})
}

// The Services do not mark their ports as gRPC. The mirrored calls use HTTP/2 because the route is a GRPCRoute.
func TestMirrorsGetCopiesOfGRPCCalls(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		web, _ := m.Serve("web-1-a", []string{"shop.Web", "shop.Cart"})
		copied, copies := m.Serve("copy-1-a", []string{"shop.Web", "shop.Cart"})
		m.AddService("web", web)
		m.AddService("copy", copied)
		const to = `
    backendRefs: [{name: web, port: 80}]
    filters: [{type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}}}]`
		m.SetRoute("GRPCRoute", "prod", "mirrors", "web", "  - matches: [{method: {service: shop.Web}}]"+to+"\n  - matches: [{}]"+to)
		m.Apply()
		e := m.StartSidecar(t, api, "prod/me")
		conn := m.DialAuthority("web.prod")
		for _, service := range []string{"shop.Web", "shop.Cart"} {
			testbed.WaitAnsweredBy(t, conn, service, "web-1-a")
			before := copies.Calls(service)
			const n = 50
			for range n {
				if who, err := testbed.Call(t, conn, service); err != nil || who != "web-1-a" {
					t.Fatalf("%s: answered by %q, %v", service, who, err)
				}
			}
			rig.Eventually(t, testbed.Timeout, func() error {
				if got := copies.Calls(service) - before; got < n {
					return fmt.Errorf("%d copies of %d calls of %s", got, n, service)
				}
				return nil
			})
		}
		e.CheckInSync()
		m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
	})
}
