//go:build integration

package routes_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestJSONCallsAreTranscodedByCollectedDescriptors(t *testing.T) {
	m := testbed.NewRouteNode(t)
	m.AddService("books", m.StartLibrary("books-1-a", "Books", "title"))
	m.AddService("films", m.StartLibrary("films-1-a", "Films", "label"))
	m.AddService("writer", m.StartLibrary("writer-1-a", "Films", "label"))
	m.AddService("web", m.StartHTTPServer("web-1-a", testbed.EchoHandler("web")))
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	reachesMethod := func(authority, path string, want codes.Code) {
		t.Helper()
		if err := m.DialAuthority(authority).Invoke(testbed.WithTimeout(t), path, &annotations.HttpRule{}, &annotations.HttpRule{}); status.Code(err) != want {
			t.Errorf("%s at %s: %v, want %v", path, authority, err, want)
		}
	}
	listeners := e.ConfigDump()["dynamic_listeners egress"]

	m.SetRoute("HTTPRoute", "prod", "library", "web", `
  - matches: [{path: {value: /v1/Books}}]
    backendRefs: [{name: books, port: 80}]
  - matches: [{path: {value: /v1/Films}, headers: [{name: x-old, value: "yes"}]}]
    backendRefs: [{name: missing, port: 80}]
  - matches: [{path: {value: /v1/Films}, method: PUT}]
    backendRefs: [{name: writer, port: 80}]
  - matches: [{path: {value: /v1/Films}}]
    backendRefs: [{name: films, port: 80}]
  - backendRefs: [{name: web, port: 80}]
`)
	m.Apply()
	for _, r := range []struct {
		r    testbed.HTTPRequest
		want string
	}{
		{testbed.HTTPRequest{Path: "/v1/Books/7"}, `200 {"id":"7","title":"books-1-a Get"}`},
		{testbed.HTTPRequest{Path: "/v1/Films/8"}, `200 {"id":"8","label":"films-1-a Get"}`},
		{testbed.HTTPRequest{Path: "/v1/Films/8", Method: "PUT"}, `200 {"id":"8","label":"writer-1-a Put"}`},
		{testbed.HTTPRequest{Path: "/v1/Books/none"}, `404 {"code":5,"message":"no such item"}`},
		{
			testbed.HTTPRequest{Path: "/v1/Books/limited"},
			`429 {"code":8,"message":"later","details":[{"@type":"type.googleapis.com/google.rpc.RetryInfo"}]}`,
		},
		{testbed.HTTPRequest{Path: "/v1/Films/8", Headers: map[string]string{"x-old": "yes"}}, "500 rule 1 of HTTPRoute prod/library has no backend that can be called"},
		{testbed.HTTPRequest{Path: "/v1/web"}, "200 web GET /v1/web"},
		{testbed.HTTPRequest{Path: "/v1/Books2"}, "200 web GET /v1/Books2"},
	} {
		r.r.Host = "web.prod"
		m.WaitResponse(r.r, r.want)
	}
	if code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/v1/Books/7?color=red"}); code != 400 {
		t.Errorf("an unknown parameter: %d %s, %v; want 400", code, body, err)
	}
	// The routes for transcoded calls do not match gRPC calls.
	reachesMethod("web.prod", "/lib.v1.Books/Get", codes.Unavailable) // the last rule leads to the HTTP server, which does not speak gRPC
	CheckNothingDrained(e, listeners)
	m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")

	// A restart changes nothing: the agent links the descriptors before it answers clients.
	before := e.ConfigDump()
	m.Agent.Stop()
	m.Agent = m.StartAgent(t, "--source", m.Source()).WaitReady()
	m.Agent.WaitAccepted("prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/v1/Books/7"}, `200 {"id":"7","title":"books-1-a Get"}`)
	testbed.CheckSame(t, "after a restart", before, e.ConfigDump())
	for _, kind := range []string{"cds", "eds", "lds", "rds"} {
		if n := m.Agent.Metric(fmt.Sprintf("fingerpost_ads_resources_total{type=%q}", kind)); n != "0" {
			t.Errorf("%s: %s resources were sent to a client that has them", kind, n)
		}
	}
	CheckNothingDrained(e, listeners)
}

func TestConcurrentFirstJSONCallsAreTranscoded(t *testing.T) {
	t.Setenv("FINGERPOST_PRELOAD_NO_ROUTES", "true")
	m := testbed.NewRouteNode(t)
	m.AddService("books", m.StartLibrary("books-1-a", "Books", "title"))
	m.AddService("web")
	m.SetRoute("HTTPRoute", "prod", "library", "web", "\n  - backendRefs: [{name: books, port: 80}]")
	m.Apply()
	m.StartSidecar(t, "delta", "shop/me")
	var calls sync.WaitGroup
	for range 200 {
		calls.Go(func() {
			code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/v1/Books/7"})
			if code != 200 || !strings.Contains(body, "books-1-a Get") {
				t.Errorf("got %d %s, %v", code, body, err)
			}
		})
	}
	calls.Wait()
}
