//go:build integration

package isolation_test

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestRouteOnAGRPCPortKeepsHTTP1(t *testing.T) {
	n := testbed.NewRouteNode(t)
	routes := map[string]struct{ kind, match string }{
		"http": {"HTTPRoute", "{path: {type: PathPrefix, value: /}}"},
		"grpc": {"GRPCRoute", "{method: {service: " + cart + "}}"},
	}
	for name, r := range routes {
		pod := n.StartHTTPServer(name+"-1-a", testbed.EchoHandler(name, "Upgrade"))
		pod.Annotations = map[string]string{annotations.Services: fmt.Sprint(pod.Spec.Containers[0].Ports[0].ContainerPort, "=", cart)}
		n.AddService(name, pod)
		n.ServiceObjects[name][0].(*corev1.Service).Spec.Ports[0].AppProtocol = testbed.Ptr("grpc")
		n.SetRoute(r.kind, "prod", name, name, fmt.Sprintf("  - {matches: [%s], backendRefs: [{name: %s, port: 80}]}", r.match, name))
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	const path = "/" + cart + "/Say"
	upgrade := map[string]string{"Connection": "Upgrade", "Upgrade": "websocket"}
	for name := range routes {
		n.WaitResponse(testbed.HTTPRequest{Host: name, Path: path, Method: "POST"}, "200 "+name+" POST "+path+" Upgrade=-")
		n.WaitResponse(testbed.HTTPRequest{Host: name, Path: path, Headers: upgrade}, "200") // the server declines
	}
}

func TestOnlySafeRequestsAreRepeatedAfterTheServerCloses(t *testing.T) {
	var seen sync.Map
	var crashes atomic.Int64
	closeOnce := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/crash" {
			crashes.Add(1)
			panic(http.ErrAbortHandler)
		}
		if _, isRepeated := seen.LoadOrStore(r.Host+r.Method, true); !isRepeated {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, r.Header.Get("x-envoy-retry-on"))
	}
	n := testbed.NewRouteNode(t)
	services := map[string]map[string]string{"plain": nil, "routed": nil, "annotated": {annotations.NumRetries: "1"}}
	for name, settings := range services {
		pod := n.StartHTTPServer(name+"-1-a", closeOnce)
		pod.Annotations = settings
		n.AddService(name, pod)
	}
	n.SetRoute("HTTPRoute", "prod", "routed", "routed", "  - backendRefs: [{name: routed, port: 80}]")
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	if code, _, err := n.Request(testbed.HTTPRequest{Host: "plain", Path: "/crash"}); code != 503 || crashes.Load() != 3 {
		t.Errorf("a request that crashes its server ran %d times, want 3: status %d, %v", crashes.Load(), code, err)
	}
	for name := range services {
		for method, want := range map[string]int{"GET": 200, "HEAD": 200, "OPTIONS": 200, "POST": 503, "PATCH": 503} {
			code, body, err := n.Request(testbed.HTTPRequest{Host: name, Path: "/", Method: method})
			if err != nil || code != want || code == 200 && body != "" {
				t.Errorf("%s to %s: status %d, want %d: %q, %v", method, name, code, want, body, err)
			}
		}
	}
}
