package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// checkLead checks that the verdict starts with the summary failing, if any, followed by configured.
func checkLead(t *testing.T, out *Explanation, failing, configured string) {
	t.Helper()
	out.leadWithFailures()
	want := configured
	if failing != "" {
		want = "FAILING: " + failing + ". Configuration: " + configured
	}
	if out.Failing != failing || !strings.HasPrefix(out.Verdict.String(), want) {
		t.Errorf("failing %q, verdict %q\nwant    %q, verdict %q", out.Failing, out.Verdict, failing, want)
	}
}

func TestCallVerdictLeadsWithFailures(t *testing.T) {
	const endpoint = "192.0.2.7:50051"
	failed := func(n uint64, status string) callstats.Outcome {
		return callstats.Outcome{Status: status, Total: 100, Minute: n}
	}
	ok := callstats.Outcome{Status: "OK", Total: 100, Minute: 28}
	single := func(method, status string, age time.Duration) []callstats.Call {
		c := callstats.Call{Time: time.Now().Add(-age), Caller: reportedWeb, Address: endpoint, Method: method, Status: status}
		c.Caller.Pod = "web-a"
		return []callstats.Call{c}
	}
	rejected := func(status, name string) []callstats.Call {
		calls := single("shop.v1.Cart/Put", status, time.Second)
		calls[0].ReasonCode = callstats.ReasonOf(name)
		return calls
	}
	for _, test := range []struct {
		name     string
		code     string // empty: OK
		outcomes []callstats.Outcome
		calls    []callstats.Call
		partial  string
		hidden   bool // the user cannot access the destination's namespace
		want     string
	}{
		{name: "no calls"},
		{name: "all succeed", outcomes: []callstats.Outcome{ok}},
		{name: "application errors", outcomes: []callstats.Outcome{ok, failed(12, "NOT_FOUND")}},
		{
			name:     "failures older than a minute",
			outcomes: []callstats.Outcome{ok, failed(0, "UNAVAILABLE")},
			calls:    single("shop.v1.Cart/Get", "UNAVAILABLE", 5*time.Minute),
		},
		{
			name:     "some fail",
			outcomes: []callstats.Outcome{ok, failed(12, "UNAVAILABLE")},
			want:     "12 of 40 calls in the last minute failed with UNAVAILABLE",
		},
		{
			name:     "several statuses",
			outcomes: []callstats.Outcome{failed(2, "UNAVAILABLE"), failed(1, "INTERNAL")},
			want:     "3 of 3 calls in the last minute failed with INTERNAL or UNAVAILABLE",
		},
		{
			name:     "the configuration predicts the failure",
			code:     codeUnavailable,
			outcomes: []callstats.Outcome{failed(1, "UNAVAILABLE")},
			want:     "1 of 1 call in the last minute failed with UNAVAILABLE",
		},
		{
			name:  "the counters lag behind",
			calls: single("shop.v1.Cart/Get", "UNAVAILABLE", time.Second),
			want:  "at least 1 call in the last minute failed with UNAVAILABLE",
		},
		{
			name:  "another method fails at the endpoint",
			calls: single("shop.v1.Cart/Put", "INTERNAL", time.Second),
			want:  "1 call to the same endpoints in the last minute failed with INTERNAL",
		},
		{
			name:     "rate limited",
			outcomes: []callstats.Outcome{ok, {Status: "HTTP 429", Reason: "rate limited", Total: 12, Minute: 12}},
			want:     "12 of 40 calls in the last minute failed with HTTP 429 (rate limited)",
		},
		{name: "another method is rate limited", calls: rejected("RESOURCE_EXHAUSTED", callstats.RateLimited)},
		{
			name:  "another method is shed",
			calls: rejected("UNAVAILABLE", callstats.Shed),
			want:  "1 call to the same endpoints in the last minute failed with UNAVAILABLE (load shedding)",
		},
		{name: "some endpoints fail", partial: "calls fail at 1 of 3 endpoints", want: "calls fail at 1 of 3 endpoints"},
		{name: "other calls to a hidden destination", calls: single("shop.v1.Cart/Put", "INTERNAL", time.Second), hidden: true},
		{name: "endpoints of a hidden destination", partial: "calls fail at 1 of 3 endpoints", hidden: true},
		{
			name:     "own calls to a hidden destination",
			outcomes: []callstats.Outcome{ok, failed(12, "UNAVAILABLE")},
			hidden:   true,
			want:     "12 of 40 calls in the last minute failed with UNAVAILABLE",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			e := &Explainer{Directory: nodecache.New(nodecache.Options{}), Reports: &fakeReports{
				report: callstats.Report{Rows: []callstats.Row{{Caller: reportedWeb, Method: "shop.v1.Cart/Get", Outcomes: test.outcomes}}},
				calls:  test.calls,
			}}
			e.Store = kube.NewStore(e.Directory, nil)
			e.Directory.UpsertService(&nodecache.KubeService{Namespace: "bank", Name: "pay"})
			pod := newReportedPod("web", "web-a")
			c := &call{
				query: &query{Explainer: e},
				Call: &Call{
					From:      pod.String(),
					Path:      "/shop.v1.Cart/Get",
					Code:      cmp.Or(test.code, codeOK),
					Endpoints: []resources.EndpointView{{Address: endpoint}},
				},
				namespace:      "shop",
				caller:         pod,
				clients:        []ads.Client{{}},
				name:           resources.NameRoute{Service: "shop.v1.Cart", Method: "Get"},
				partialFailure: test.partial,
			}
			c.add(aboutNames, "Service %s", nodecache.Name{Namespace: "bank", Name: "pay"})
			c.addReportedAt(netip.MustParseAddrPort(endpoint))
			c.addReported(0)
			c.addTargetFailures()
			if test.hidden {
				e.newRestriction("shop").applyToCall(c.Call)
			}
			c.conclude()
			checkLead(t, &c.Explanation, test.want, "shop/web-a calling /shop.v1.Cart/Get: "+c.Code+": ")
		})
	}
}

func TestReportsThatContradictTheConfigurationAreQualified(t *testing.T) {
	const isFixed, isMasked = "may already be fixed", "use an earlier connection"
	for name, test := range map[string]struct {
		code      string
		failedAgo time.Duration // 0 if no call failed
		want      string
	}{
		"healthy":          {codeOK, 0, ""},
		"still failing":    {codeOK, time.Second, ""},
		"repaired":         {codeOK, 14 * time.Second, isFixed},
		"not failing yet":  {codeUnavailable, 0, isMasked},
		"failed long ago":  {codeUnavailable, 10 * time.Minute, isMasked},
		"not repaired yet": {codeUnavailable, 14 * time.Second, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			row := callstats.Row{Caller: reportedWeb, Method: "shop.v1.Cart/Get", Outcomes: []callstats.Outcome{{Status: "OK", Total: 9, Minute: 9}}}
			reports := &fakeReports{report: callstats.Report{Rows: []callstats.Row{row}}}
			if test.failedAgo > 0 {
				row.Caller.Pod = "web-a"
				reports.calls = []callstats.Call{{
					Time: time.Now().Add(-test.failedAgo), Caller: row.Caller, Method: row.Method, Address: "192.0.2.7:80", Status: "UNAVAILABLE",
				}}
			}
			c := &call{
				query:     &query{Explainer: &Explainer{Reports: reports}},
				Call:      &Call{From: "shop/web-a", Code: test.code, Do: doNothing},
				namespace: "shop",
				caller:    newReportedPod("web", "web-a"),
				name:      resources.NameRoute{Service: "shop.v1.Cart", Method: "Get"},
			}
			c.addReported(0)
			got := fmt.Sprint(c.Do, c.Facts)
			for _, remark := range []string{isFixed, isMasked} {
				if strings.Contains(got, remark) != (remark == test.want) || strings.Contains(got, "%!") {
					t.Errorf("%s: got %s, want the remark %q", name, got, test.want)
				}
			}
		})
	}
}

func TestObjectVerdictLeadsWithFailures(t *testing.T) {
	e := &Explainer{Reports: newReports(), Peering: &peering.Peering{}}
	const suffix = " in the last minute failed with UNAVAILABLE"
	for _, test := range []struct {
		name, want string
		add        func(*Explanation)
	}{
		{"pod", "2 calls to this pod" + suffix, func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-a"))
		}},
		{"another pod of the revision", "4 of 127 calls to pods of ReplicaSet/cart-7d9" + suffix, func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-b"))
		}},
		{"workload", "4 of 127 calls to this workload" + suffix, func(out *Explanation) {
			e.addReportedWorkload(out, "shop", "Deployment/cart")
		}},
		{"workload without failures", "", func(out *Explanation) {
			e.addReportedWorkload(out, "shop", "Deployment/web")
		}},
		{"gRPC service", "8 of 131 calls to this service" + suffix, func(out *Explanation) {
			e.addReportedService(out, "shop.v1.Cart", "")
		}},
		{"Service", "4 of 127 calls to this Service" + suffix, func(out *Explanation) {
			e.addReportedKubeService(out, nodecache.Name{Namespace: "shop", Name: "cart"})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			out := &Explanation{Verdict: "it is served"}
			test.add(out)
			checkLead(t, out, test.want, "it is served")
		})
	}
}
