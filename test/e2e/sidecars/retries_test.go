//go:build integration

package sidecars_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// deadAddr returns an address on which nothing is listening.
func deadAddr(t *testing.T) string {
	t.Helper()
	lis, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	return lis.Addr().String()
}

// refuser is an HTTP/2 server that refuses every stream.
type refuser struct {
	net.Listener
	refused atomic.Int64
}

func startRefuser(t *testing.T) *refuser {
	t.Helper()
	lis, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	r := &refuser{Listener: lis}
	t.Cleanup(func() { lis.Close() })
	go fixture.ServeRefusing(lis, func() bool {
		r.refused.Add(1)
		return true
	})
	return r
}

// failing makes Say fail with UNAVAILABLE after it has executed, and counts the executions.
func failing(n *atomic.Int64) grpc.ServerOption {
	return grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		n.Add(1)
		return status.Error(codes.Unavailable, "done, and then lost")
	})
}

// ServeFailing adds a pod whose server executes every call and then fails it.
func ServeFailing(w *testbed.Manifest, id string, n *atomic.Int64, annotations ...string) {
	w.T.Helper()
	server := testbed.StartServer(w.T, id, 0, nil, failing(n))
	AddDeclared(w, id, server.Addr(), annotations...)
}

func TestRetriesAreOfCallsThatNoServerHasBegun(t *testing.T) {
	w := testbed.NewManifest(t)
	bad := startRefuser(t)
	good := testbed.StartServer(t, "cart-1-good", 0, []string{cart})
	AddDeclared(w, "cart-1-dead", deadAddr(t))
	AddDeclared(w, "cart-2-refuses", bad.Addr().String())
	AddDeclared(w, "cart-3-good", good.Addr())
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	for i := range 30 {
		if who, err := testbed.Call(t, e.Conn, cart); err != nil || who != "cart-1-good" {
			t.Fatalf("call %d: %s, %v", i, who, err)
		}
	}
	if retried, refused := ClusterStat(e, "upstream_rq_retry"), bad.refused.Load(); refused == 0 || retried <= uint64(refused) {
		t.Errorf("%d retries, %d streams refused: connections and streams that fail are to be retried", retried, refused)
	}

	x := testbed.NewManifest(t)
	var executed atomic.Int64
	ServeFailing(x, "cart-1-a", &executed)
	ServeFailing(x, "cart-1-b", &executed)
	x.Write()
	s = testbed.NewNode(t)
	s.StartAgent(t, "--source", x.Source()).WaitReady()
	e = s.StartSidecar(t, "delta", "prod/web")
	for range 10 {
		if _, err := testbed.Call(t, e.Conn, cart); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "done, and then lost") {
			t.Errorf("a call that was executed: %v", err)
		}
	}
	if n := executed.Load(); n != 10 {
		t.Errorf("10 calls were executed %d times", n)
	}
}

func TestRetriesByAnnotation(t *testing.T) {
	w := testbed.NewManifest(t)
	var executed atomic.Int64
	ServeFailing(w, "cart-1-a", &executed, kube.RetryOnAnnotation, "unavailable", kube.NumRetriesAnnotation, "3", kube.RetryBudgetAnnotation, "50%")
	w.Write()
	s := testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	if _, err := testbed.Call(t, e.Conn, cart); status.Code(err) != codes.Unavailable {
		t.Errorf("%v", err)
	}
	if n := executed.Load(); n != 4 {
		t.Errorf("a call was executed %d times, want 4", n)
	}
	e.CheckInSync()

	// An invalid value is reported, and the valid ones still apply.
	Annotate(w.Pods[0], kube.NumRetriesAnnotation, "many", kube.MaxRequestsAnnotation, "7")
	w.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		out := a.Run("explain", "workload", "-o", "wide", "prod/cart")
		for _, want := range []string{`fingerpost.dev/num-retries: "many" is ignored: must be an integer between 0 and 10`, "retry-on=unavailable, retry-budget=50%, max-requests=7"} {
			if !strings.Contains(out, want) {
				return fmt.Errorf("explain workload does not say %s:\n%s", want, out)
			}
		}
		return nil
	})
	executed.Store(0)
	rig.Eventually(t, testbed.Timeout, func() error {
		executed.Store(0)
		if _, err := testbed.Call(t, e.Conn, cart); status.Code(err) != codes.Unavailable {
			return err
		}
		if n := executed.Load(); n != 3 { // the default of two retries
			return fmt.Errorf("a call was executed %d times, want 3", n)
		}
		return nil
	})
	if out := a.Run("explain", "service", "-o", "wide", cart); !strings.Contains(out, "traffic policy: retry-on=unavailable, retry-budget=50%, max-requests=7") {
		t.Errorf("explain service: %s", out)
	}
	if out := a.Run("explain", "pod", "-o", "wide", "prod/cart-1-a"); !strings.Contains(out, "is ignored") || !strings.Contains(out, "traffic policy for its workload: retry-on=unavailable") {
		t.Errorf("explain pod: %s", out)
	}
	e.CheckInSync()
}

func TestNoRetriesByAnnotation(t *testing.T) {
	w := testbed.NewManifest(t)
	good := testbed.StartServer(t, "good", 0, []string{cart})
	policy := []string{kube.NumRetriesAnnotation, "0", kube.OutlierAnnotation, "off", annotations.LoadBalancer, "round-robin"}
	AddDeclared(w, "cart-1-dead", deadAddr(t), policy...)
	AddDeclared(w, "cart-1-good", good.Addr(), policy...)
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	failed := 0
	for range 40 {
		if _, err := testbed.Call(t, e.Conn, cart); err != nil {
			failed++
		}
	}
	if failed != 20 || ClusterStat(e, "upstream_rq_retry") != 0 || ClusterStat(e, "outlier_detection.ejections_enforced_total") != 0 {
		t.Errorf("%d of 40 calls failed, %d retries, %d ejections", failed, ClusterStat(e, "upstream_rq_retry"), ClusterStat(e, "outlier_detection.ejections_enforced_total"))
	}
}

// In Envoy, a cluster's retry policy overrides the route's.
func TestRulesWithRetriesKeepThemBesideAnnotations(t *testing.T) {
	m := testbed.NewRouteNode(t)
	slow := m.StartHTTPServer("slow-1-a", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	var tries atomic.Int64
	flaky := m.StartHTTPServer("flaky-1-a", func(w http.ResponseWriter, r *http.Request) {
		tries.Add(1)
		w.WriteHeader(http.StatusConflict)
	})
	for _, p := range []*corev1.Pod{slow, flaky} {
		Annotate(p, kube.NumRetriesAnnotation, "1", kube.RetryOnAnnotation, "reset")
	}
	m.AddService("slow", slow)
	m.AddService("flaky", flaky)
	m.SetRoute("HTTPRoute", "prod", "slow", "slow", `  - backendRefs: [{name: slow, port: 80}]
    timeouts: {backendRequest: 50ms}
`)
	m.SetRoute("HTTPRoute", "prod", "flaky", "flaky", `  - backendRefs: [{name: flaky, port: 80}]
    retry: {codes: [409], attempts: 3, backoff: 1ms}
`)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "flaky.prod", Path: "/"}, "409")
	if n := tries.Load(); n != 4 {
		t.Errorf("%d tries, want the 4 of the rule", n)
	}
	m.WaitResponse(testbed.HTTPRequest{Host: "slow.prod", Path: "/"}, "504 upstream request timeout")
	if text := e.ConfigDump()["dynamic_active_clusters backend/prod/slow/80"]; !strings.Contains(text, `"retry_on": "connect-failure,refused-stream,reset,reset-before-request"`) {
		t.Errorf("the cluster does not have the annotation's retries beside the rule's timeout:\n%s", text)
	}
	e.CheckInSync()
}
