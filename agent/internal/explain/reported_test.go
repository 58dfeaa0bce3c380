package explain

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// fakeReports implements [CallReports] with fixed data.
type fakeReports struct {
	report callstats.Report
	calls  []callstats.Call
}

func (r *fakeReports) Report() callstats.Report { return r.report }

func (*fakeReports) IsStalled(string) bool { return false }

func (r *fakeReports) Recent(within time.Duration) (recent []callstats.Call, complete bool) {
	return slices.DeleteFunc(slices.Clone(r.calls), func(c callstats.Call) bool { return time.Since(c.Time) > within }), true
}

func newReportedPod(workload, name string) *kube.Record {
	return &kube.Record{Pod: nodecache.Pod{Name: name, Node: "n1", Common: &nodecache.Common{
		Namespace: "shop", OwnerName: "ReplicaSet/" + workload + "-7d9",
		Workload: nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: workload},
		Owner:    nodecache.OwnerKey{UID: workload, Revision: "1"},
	}}}
}

var (
	reportedWeb  = callstats.Party{Namespace: "shop", Workload: "Deployment/web"}
	reportedCart = callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Revision: "cart-7d9"}
)

func newReports() *fakeReports {
	refused := callstats.Outcome{Status: "UNAVAILABLE", ReasonCode: "future", Reason: "connection refused", Total: 300, Minute: 4}
	r := &fakeReports{report: callstats.Report{
		Since: time.Now().Add(-time.Hour),
		Rows: []callstats.Row{
			{Caller: reportedWeb, Callee: reportedCart, Service: "shop/cart", Method: "shop.v1.Cart/Get", Outcomes: []callstats.Outcome{{Status: "OK", Total: 9000, Minute: 116}, refused}},
			{Caller: reportedWeb, Callee: reportedCart, Service: "shop/cart", Method: "shop.v1.Cart/Put", Outcomes: []callstats.Outcome{{Status: "OK", Total: 7, Minute: 7}}},
			{Caller: callstats.Party{Namespace: "ops", Workload: "Deployment/web"}, Method: "shop.v1.Cart/Get", Outcomes: []callstats.Outcome{refused}},
		},
		Silent: []callstats.Silent{{Client: "shop/old-1", Reason: "its bootstrap is outdated; restart the pod"}},
	}}
	for i, age := range []time.Duration{30 * time.Minute, 40 * time.Second, 20 * time.Second} {
		call := callstats.Call{
			Time: time.Now().Add(-age), Caller: reportedWeb, Callee: reportedCart, Address: "192.0.2.7:50051",
			Method: "shop.v1.Cart/Get", Status: "UNAVAILABLE", ReasonCode: "future", Reason: "connection refused", Message: "upstream connect error",
		}
		call.Caller.Pod, call.Callee.Pod = []string{"web-a", "web-a", "web-b"}[i], "cart-a"
		r.calls = append(r.calls, call)
	}
	return r
}

func says(e *Explanation) string {
	var lines []string
	for _, f := range e.Facts {
		lines = append(lines, f.What+": "+f.Says)
	}
	return strings.Join(lines, "\n")
}

func TestExplainSaysHowCallsOfTheMethodEnded(t *testing.T) {
	reports := newReports()
	explain := func(pod *kube.Record, service, method string) *Call {
		c := &call{
			query: &query{Explainer: &Explainer{Reports: reports, Node: "n1"}}, Call: &Call{From: pod.String(), Authority: ownAddress},
			namespace: "shop", caller: pod, clients: []ads.Client{{}}, name: resources.NameRoute{Service: service, Method: method},
		}
		c.add(aboutCaller, "x")
		c.add(aboutCluster, "y")
		c.addReported(1)
		return c.Call
	}
	for _, test := range []struct {
		workload, pod, method string
		want                  []string
	}{
		{"web", "web-a", "Get", []string{
			"caller: x\nreported: 120 calls to shop.v1.Cart/Get in the last minute, 4 failed: UNAVAILABLE, connection refused; reported by the sidecars of Deployment/web on node \"n1\"\nlast failed: ",
			"(40s ago): UNAVAILABLE, connection refused, at 192.0.2.7:50051, pod shop/cart-a; reported by the sidecar of shop/web-a\ncluster: y",
		}},
		{"web", "web-a", "Put", []string{"reported: 7 calls to shop.v1.Cart/Put in the last minute, none failed; reported by"}},
		{"web", "web-a", "List", []string{"reported: no metrics for shop.v1.Cart/List: its sidecar has reported no calls to this method since "}},
		{"old", "old-1", "Get", []string{"reported: no metrics for shop.v1.Cart/Get: its bootstrap is outdated; restart the pod"}},
	} {
		got := explain(newReportedPod(test.workload, test.pod), "shop.v1.Cart", test.method)
		for _, want := range test.want {
			if !strings.Contains(says(&got.Explanation), want) {
				t.Errorf("%s calls %s:\n%s\nlacks:\n%s", test.pod, test.method, says(&got.Explanation), want)
			}
		}
		if r := got.Reported; (r.Missing == "") != (r.Calls > 0) || (r.LastFailed != nil) != (r.Failed > 0) {
			t.Errorf("%s calls %s: %+v", test.pod, test.method, r)
		}
	}
}

func TestExplainSaysHowCallsToAnObjectEnded(t *testing.T) {
	e := &Explainer{Reports: newReports(), Node: "n1", Peering: &peering.Peering{}, Store: newEmptyStore()}
	const silent = `; reported by the sidecars on node "n1"; no metrics from 1 client on this node: its bootstrap is outdated; restart the pod`
	for _, test := range []struct {
		name, want string
		add        func(*Explanation)
	}{
		{"a pod with failed calls", "2 calls to this pod failed in the last minute: UNAVAILABLE, connection refused; reported by the sidecars of shop/web-a and 1 other pod", func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-a"))
		}},
		{"another pod of its revision", "127 calls to pods of ReplicaSet/cart-7d9 in the last minute, 4 failed: UNAVAILABLE, connection refused" + silent, func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-b"))
		}},
		{"a workload", "127 calls to this workload in the last minute, 4 failed: UNAVAILABLE, connection refused" + silent, func(out *Explanation) {
			e.addReportedWorkload(out, "shop", "Deployment/cart")
		}},
		{"a workload without calls", "no calls to this workload in the last minute" + silent, func(out *Explanation) { e.addReportedWorkload(out, "shop", "Deployment/web") }},
		{"a gRPC service", "131 calls to this service in the last minute, 8 failed: UNAVAILABLE, connection refused" + silent, func(out *Explanation) { e.addReportedService(out, "shop.v1.Cart", "") }},
		{"a Service", "127 calls to this Service in the last minute, 4 failed: UNAVAILABLE, connection refused" + silent, func(out *Explanation) {
			e.addReportedKubeService(out, nodecache.Name{Namespace: "shop", Name: "cart"})
		}},
	} {
		out := &Explanation{}
		if test.add(out); says(out) != "reported: "+test.want {
			t.Errorf("%s:\n%s\nwant:\n%s", test.name, says(out), test.want)
		}
	}
}

func TestServerWithoutReflectionIsKnownByItsAnswers(t *testing.T) {
	reports := newReports()
	reports.report.Rows = append(reports.report.Rows, callstats.Row{
		Caller: reportedWeb, Callee: reportedCart, Method: "shop.v1.Cart/Drop", Outcomes: []callstats.Outcome{{Status: "UNIMPLEMENTED", Total: 9}, {Status: "CANCELLED", Total: 1}},
	})
	for _, test := range []struct {
		revision, caller, method string
		want                     bool
	}{
		{"cart-7d9", "web", "Get", true},
		{"cart-7d9", "web", "Drop", false}, // the method is not implemented
		{"cart-7d9", "web", "List", false}, // never called
		{"cart-8ea", "web", "Get", false},  // another revision
		{"cart-7d9", "old", "Get", false},  // only called by other workloads
	} {
		c := &call{
			query: &query{Explainer: &Explainer{Reports: reports}}, Call: &Call{}, namespace: "shop",
			caller: newReportedPod(test.caller, "a"), name: resources.NameRoute{Service: "shop.v1.Cart", Method: test.method},
		}
		o := &nodecache.Owner{Name: "ReplicaSet/" + test.revision, Workload: nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"}}
		if got := c.hasHandledCalls(o); got != test.want {
			t.Errorf("%+v: answered %v", test, got)
		}
	}
}

func TestCallerWithoutASidecarIsOfferedOne(t *testing.T) {
	pod := newReportedPod("legacy", "legacy-a")
	c := &call{query: &query{Explainer: &Explainer{}}, Call: &Call{From: pod.String()}, caller: pod}
	const want = "to load-balance and observe its calls, inject a sidecar: kubectl -n shop label deployment/legacy fingerpost.dev/inject=envoy; "
	if got := c.offerSidecar().String(); !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A user with access to one namespace sees the outcomes of its calls, but nothing about a callee in another namespace.
func TestRestrictedAnswerHasNoReportOfAnotherNamespace(t *testing.T) {
	e := &Explainer{Directory: nodecache.New(nodecache.Options{}), Node: "n1"}
	e.Store = kube.NewStore(e.Directory, nil)
	e.Directory.UpsertService(&nodecache.KubeService{Namespace: "bank", Name: "pay"})
	for callee, isShown := range map[string]bool{"shop": true, "bank": false} {
		reports := newReports()
		for i := range reports.calls {
			reports.calls[i].Callee.Namespace = callee
		}
		e.Reports = reports
		pod := newReportedPod("web", "web-a")
		c := &call{
			query: &query{Explainer: e}, Call: &Call{From: pod.String(), Authority: ownAddress, Code: codeOK, Do: doNothing},
			namespace: "shop", caller: pod, clients: []ads.Client{{}}, name: resources.NameRoute{Service: "shop.v1.Cart", Method: "Get"},
		}
		c.addReported(0)
		e.newRestriction("shop").applyToCall(c.Call)
		if c.Reported.Failed != 4 || !strings.Contains(says(&c.Explanation), "120 calls to shop.v1.Cart/Get") {
			t.Errorf("callee in %s: the caller's own calls are missing:\n%s", callee, says(&c.Explanation))
		}
		if text := says(&c.Explanation) + c.Do.String(); (c.Reported.LastFailed != nil) != isShown || strings.Contains(text, "cart-a") != isShown {
			t.Errorf("callee in %s: last failed call %v:\n%s", callee, c.Reported.LastFailed, text)
		}
	}
}
