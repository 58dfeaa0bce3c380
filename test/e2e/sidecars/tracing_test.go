//go:build integration

package sidecars_test

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startTracing starts an agent with a collector. The calling pods are web-1-a and a run of the CronJob backup.
func startTracing(t *testing.T, rate string) (*testbed.Node, *testbed.Collector) {
	collector := testbed.StartCollector(t, testbed.NextAddr())
	w := testbed.NewManifest(t)
	w.Serve("cart-1-a", []string{cart}, testbed.EchoTraceHeaders())
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	job := w.Add(testbed.NewPod("backup-29000000-a", testbed.NextAddr(), 1))
	job.Labels, job.OwnerReferences[0].Kind, job.Spec.Containers[0].Ports = nil, "Job", nil
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source(), "--tracing", collector.Flag, "--tracing-sample-rate", rate).WaitReady()
	return s, collector
}

func countRoots(spans []testbed.Span) int {
	return len(slices.DeleteFunc(spans, func(s testbed.Span) bool { return s.Parent != "" }))
}

func TestTracingFollowsTheApplicationAndKeepsItsHeaders(t *testing.T) {
	s, collector := startTracing(t, "0")
	for i, c := range []struct{ api, pod, service string }{
		{"delta", "web-1-a", "web"},
		{"sotw", "backup-29000000-a", "backup"},
		{"all", "unknown", "unknown"},
	} {
		t.Run(c.api, func(t *testing.T) {
			e := s.StartSidecar(t, c.api, "prod/"+c.pod)
			// The first call may fetch its cluster, after which Envoy selects the route again.
			testbed.CallTraced(t, e.Conn, cart)
			testbed.CheckTracing(t, collector, e.Conn, cart, 10*(i+1), c.service)
			if !slices.ContainsFunc(collector.Spans(), func(s testbed.Span) bool {
				return s.Resource["k8s.namespace.name"] == "prod" && s.Resource["k8s.pod.name"] == c.pod
			}) {
				t.Errorf("no span names the pod: %+v", collector.Spans())
			}
			e.CheckInSync()
		})
	}
	if n := countRoots(collector.Spans()); n != 0 {
		t.Errorf("sidecars started %d traces at rate 0", n)
	}
}

func TestSampleRateAppliesToCallsWithoutATrace(t *testing.T) {
	s, collector := startTracing(t, "25%")
	e := s.StartSidecar(t, "delta", "prod/web-1-a")
	for range 600 {
		testbed.CallTraced(t, e.Conn, cart, "x-request-id", "the same for all")
	}
	last := testbed.TraceID(1)
	collector.WaitSpan(t, last, func() { testbed.CallTraced(t, e.Conn, cart, "traceparent", testbed.TraceParent(last, "01")) })
	// The bounds are more than seven standard deviations from 150.
	if n := countRoots(collector.Spans()); n < 70 || n > 230 {
		t.Errorf("the sidecar started %d traces for 600 calls, want about 150", n)
	}
}

func TestFirstCallThatLoadsItsRulesHasOneSpan(t *testing.T) {
	collector := testbed.StartCollector(t, testbed.NextAddr())
	m := testbed.NewRouteNode(t)
	server, _ := m.Serve("cart-1-a", []string{cart}, testbed.EchoTraceHeaders())
	m.AddService("backend", server)
	trace := testbed.TraceID(1)
	calls := map[string][]string{"traced": {"traceparent", testbed.TraceParent(trace, "01")}, "untraced": nil}
	for name := range calls {
		m.AddService(name)
		m.SetRoute("GRPCRoute", "prod", name, name, "\n  - backendRefs: [{name: backend, port: 80}]")
	}
	m.AddService("matching")
	m.SetRoute("GRPCRoute", "prod", "matching", "matching", `
  - matches: [{headers: [{name: traceparent, value: own}]}]
    backendRefs: [{name: backend, port: 80}]`)
	m.Agent = m.StartAgent(t, "--source", m.Write().Source(), "--tracing", collector.Flag, "--preload-no-routes").WaitReady()
	m.Apply()
	m.StartSidecar(t, "delta", "prod/web-1-a")
	testbed.CallTraced(t, m.DialAuthority("matching:80"), cart, "traceparent", "own")
	for name, headers := range calls {
		testbed.CallTraced(t, m.DialAuthority(name+":80"), cart, headers...)
	}
	last, conn := testbed.TraceID(2), m.DialAuthority("traced:80")
	collector.WaitSpan(t, last, func() { testbed.CallTraced(t, conn, cart, "traceparent", testbed.TraceParent(last, "01")) })
	spans := slices.DeleteFunc(collector.Spans(), func(s testbed.Span) bool { return s.Trace == last })
	if len(spans) != 2 || countRoots(spans) != 1 {
		t.Errorf("two first calls have the spans %+v", spans)
	}
	testbed.CheckTracing(t, collector, conn, cart, 10, "web-1-a")
}
