//go:build integration

package routes_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An ExternalName Service and pods provide the same gRPC service. Calls go to the older Service,
// and none fails when that changes. The external host is localhost, which needs no DNS server.
func TestExternalNameServiceGetsCallsWhileItIsTheOldest(t *testing.T) {
	for name, connect := range map[string]func(*testing.T, *testbed.Node) *grpc.ClientConn{
		"delta": func(t *testing.T, s *testbed.Node) *grpc.ClientConn {
			return s.StartSidecar(t, "delta", "prod/web").Conn
		},
		"sotw": func(t *testing.T, s *testbed.Node) *grpc.ClientConn {
			return s.StartSidecar(t, "sotw", "prod/web").Conn
		},
		"grpc": func(t *testing.T, s *testbed.Node) *grpc.ClientConn {
			return s.DialProxyless(t, "prod/web", "bank.Accounts")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			r := testbed.NewReflection()
			outside, err := demo.StartSample("outside", "127.0.0.1:0", []string{"bank.Accounts"}, r.ServerOption())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(outside.Stop)
			inside, _ := w.Serve("bank-1-a", []string{"bank.Accounts"})
			write := func(more ...any) {
				w.Objects = append(testbed.NewService("bank", 2, "api", inside), more...)
				w.Write()
			}
			write()
			a := s.StartAgent(t, "--source", w.Source()).WaitReady()
			conn := connect(t, s)
			testbed.WaitAnsweredBy(t, conn, "bank.Accounts", "bank-1-a")
			answered, stop := fixture.CallWithoutPause(t, conn, "bank.Accounts")
			younger, older := testbed.NewExternalService(3, "localhost", outside.Port()), testbed.NewExternalService(1, "localhost", outside.Port())
			for range 3 {
				write(younger)
				a.WaitProvider("bank.Accounts", "bank-1-a, 1 conflicting")
				testbed.WaitAnsweredBy(t, conn, "bank.Accounts", "bank-1-a")
				write(older)
				a.WaitProvider("bank.Accounts", ", 1 conflicting")
				testbed.WaitAnsweredBy(t, conn, "bank.Accounts", "outside")
				testbed.WaitMoreCalls(t, answered)
			}
			stop()
			if n := r.Streams(); n != 0 {
				t.Errorf("the external host was queried %d times by reflection", n)
			}

			at := fmt.Sprintf("localhost:%d", outside.Port())
			for _, v := range a.Services() {
				if v.Name == "bank.Accounts" && (len(v.Endpoints) != 1 || v.Endpoints[0].Address != at || v.Endpoints[0].Pod != "" || v.Endpoints[0].State != "serving") {
					t.Errorf("endpoints %+v", v.Endpoints)
				}
			}
			if got := a.Run("explain", "service", "-o", "wide", "bank.Accounts"); !strings.Contains(got, at+", resolved by DNS, serving") {
				t.Errorf("explain service:\n%s", got)
			}
			got := a.Run("explain", "call", "-o", "wide", "--from", "prod/web", "/bank.Accounts/Say")
			for _, want := range []string{"OK: routed to 1 endpoint of Service/outside", at + ", resolved by DNS"} {
				if !strings.Contains(got, want) {
					t.Errorf("explain call does not say %q:\n%s", want, got)
				}
			}
			if st := a.Status(); st.Nacks != 0 {
				t.Errorf("%d rejected responses", st.Nacks)
			}
			// Without the annotation the ExternalName Service provides no gRPC service.
			bare := *older
			bare.Annotations = nil
			write(&bare)
			testbed.WaitAnsweredBy(t, conn, "bank.Accounts", "bank-1-a")
		})
	}
}

// A route reaches headless Services with and without ports, endpoints of a Service without a
// selector, and pods that are not Ready of a Service with publishNotReadyAddresses. It cannot
// reach an ExternalName Service.
func TestRoutesReachEndpointsOfUnusualServices(t *testing.T) {
	m := testbed.NewRouteNode(t)
	m.AddService("web", m.StartHTTPServer("web-1-a", testbed.EchoHandler("web")))
	one, two := m.StartHTTPServer("one-1-a", testbed.EchoHandler("one")), m.StartHTTPServer("two-1-a", testbed.EchoHandler("two"))
	unready, manual := m.StartHTTPServer("unready-1-a", testbed.EchoHandler("unready")), m.StartHTTPServer("manual-1-a", testbed.EchoHandler("manual"))
	for _, name := range []string{"headless", "portless", "publishing"} {
		pods := map[string][]*corev1.Pod{"headless": {one, two}, "portless": {one}, "publishing": {unready}}[name]
		m.AddService(name, pods...)
		m.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = corev1.ClusterIPNone
	}
	m.ServiceObjects["portless"][0].(*corev1.Service).Spec.Ports = nil
	m.ServiceObjects["portless"][1].(*discoveryv1.EndpointSlice).Ports = nil
	testbed.SetNotReady(unready)
	m.ServiceObjects["publishing"][0].(*corev1.Service).Spec.PublishNotReadyAddresses = true
	m.AddService("manual", manual)
	m.ServiceObjects["manual"][0].(*corev1.Service).Spec.Selector = nil
	m.ServiceObjects["manual"][1].(*discoveryv1.EndpointSlice).Endpoints[0].TargetRef = nil
	m.Remove(manual)
	outside := testbed.NewExternalService(1, "localhost", 1)
	outside.Spec.Ports = []corev1.ServicePort{{Port: 80}}
	m.ServiceObjects["outside"] = []any{outside}
	port := one.Spec.Containers[0].Ports[0].ContainerPort
	m.SetRoute("HTTPRoute", "prod", "odd", "web", fmt.Sprintf(`
  - matches: [{path: {value: /headless}}]
    backendRefs: [{name: headless, port: 80}]
  - matches: [{path: {value: /portless}}]
    backendRefs: [{name: portless, port: %d}]
  - matches: [{path: {value: /publishing}}]
    backendRefs: [{name: publishing, port: 80}]
  - matches: [{path: {value: /manual}}]
    backendRefs: [{name: manual, port: 80}]
  - matches: [{path: {value: /outside}}]
    backendRefs: [{name: outside, port: 80}]
`, port))
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	for _, path := range []string{"/portless", "/publishing", "/manual"} {
		who := map[string]string{"/portless": "one", "/publishing": "unready", "/manual": "manual"}[path]
		m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: path}, fmt.Sprintf("200 %s GET %s", who, path))
	}
	m.WaitResponse(testbed.HTTPRequest{Host: "web.prod", Path: "/outside"}, "500 rule 4 of HTTPRoute prod/odd has no backend that can be called")
	seen := map[string]bool{}
	rig.Eventually(t, testbed.Timeout, func() error {
		code, body, err := m.Request(testbed.HTTPRequest{Host: "web.prod", Path: "/headless"})
		seen[fmt.Sprint(code, " ", body)] = true
		if len(seen) < 2 {
			return fmt.Errorf("answered by %v, %w", seen, err)
		}
		return nil
	})
	if !seen["200 one GET /headless"] || !seen["200 two GET /headless"] {
		t.Errorf("the headless Service's calls are answered by %v", seen)
	}
}
