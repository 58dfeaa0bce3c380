package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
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
	five := func(method, status string, age time.Duration) []callstats.Call {
		c := callstats.Call{Time: time.Now().Add(-age), Caller: reportedWeb, Address: endpoint, Method: method, Status: status}
		c.Caller.Pod = "web-a"
		return slices.Repeat([]callstats.Call{c}, 5)
	}
	rejected := func(status, name string) []callstats.Call {
		calls := five("shop.v1.Cart/Put", status, time.Second)
		for i := range calls {
			calls[i].ReasonCode = callstats.ReasonOf(name)
		}
		return calls
	}
	oneOfThree := partialFailure{"calls fail at 1 of 3 endpoints", 1.0 / 3}
	many := callstats.Outcome{Status: "OK", Total: 1308, Minute: 1308}
	for _, test := range []struct {
		name     string
		code     string // empty: OK
		outcomes []callstats.Outcome
		calls    []callstats.Call
		partial  partialFailure
		hidden   bool // the user cannot access the destination's namespace
		want     string
	}{
		{name: "no calls"},
		{name: "all succeed", outcomes: []callstats.Outcome{ok}},
		{
			name:     "one of 1,309",
			outcomes: []callstats.Outcome{many, failed(1, "UNAVAILABLE")},
			calls:    five("shop.v1.Cart/Get", "UNAVAILABLE", time.Second)[:1],
		},
		{name: "a small share that is not counted yet", outcomes: []callstats.Outcome{many}, calls: five("shop.v1.Cart/Get", "INTERNAL", time.Second)},
		{name: "a few of few", outcomes: []callstats.Outcome{ok, failed(2, "UNAVAILABLE")}},
		{name: "one call of another method", calls: five("shop.v1.Cart/Put", "INTERNAL", time.Second)[:1]},
		{name: "only another method fails", outcomes: []callstats.Outcome{ok}, calls: five("shop.v1.Cart/Put", "INTERNAL", time.Second)},
		{name: "retries hide a bad endpoint", outcomes: []callstats.Outcome{ok}, partial: oneOfThree},
		{name: "a tiny share of a route", partial: partialFailure{"0.1% of calls are routed to a failing backend", 0.001}},
		{name: "application errors", outcomes: []callstats.Outcome{ok, failed(12, "NOT_FOUND")}},
		{
			name:     "failures older than a minute",
			outcomes: []callstats.Outcome{ok, failed(0, "UNAVAILABLE")},
			calls:    five("shop.v1.Cart/Get", "UNAVAILABLE", 5*time.Minute),
		},
		{
			name:     "some fail",
			outcomes: []callstats.Outcome{ok, failed(12, "UNAVAILABLE")},
			want:     "12 of 40 calls in the last minute failed with UNAVAILABLE",
		},
		{
			name:     "several statuses",
			outcomes: []callstats.Outcome{failed(4, "UNAVAILABLE"), failed(1, "INTERNAL")},
			want:     "5 of 5 calls in the last minute failed with INTERNAL or UNAVAILABLE",
		},
		{
			name:     "the configuration predicts the failure",
			code:     codeUnavailable,
			outcomes: []callstats.Outcome{failed(5, "UNAVAILABLE")},
			want:     "5 of 5 calls in the last minute failed with UNAVAILABLE",
		},
		{
			name:  "the counters lag behind",
			calls: five("shop.v1.Cart/Get", "UNAVAILABLE", time.Second),
			want:  "at least 5 calls in the last minute failed with UNAVAILABLE",
		},
		{
			name:  "another method fails at the endpoint",
			calls: five("shop.v1.Cart/Put", "INTERNAL", time.Second),
			want:  "5 calls to the same endpoints in the last minute failed with INTERNAL",
		},
		{
			name:     "rate limited",
			outcomes: []callstats.Outcome{ok, {Status: "HTTP 429", ReasonCode: callstats.ReasonRateLimited, Total: 12, Minute: 12}},
			want:     "12 of 40 calls in the last minute failed with HTTP 429 (rate limited)",
		},
		{name: "another method is rate limited", calls: rejected("RESOURCE_EXHAUSTED", callstats.RateLimited)},
		{
			name:  "another method is shed",
			calls: rejected("UNAVAILABLE", callstats.Shed),
			want:  "5 calls to the same endpoints in the last minute failed with UNAVAILABLE (load shedding)",
		},
		{name: "some endpoints fail", partial: oneOfThree, want: "calls fail at 1 of 3 endpoints"},
		{name: "other calls to a hidden destination", calls: five("shop.v1.Cart/Put", "INTERNAL", time.Second), hidden: true},
		{name: "endpoints of a hidden destination", partial: oneOfThree, hidden: true},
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
				reports.calls = slices.Repeat([]callstats.Call{{
					Time: time.Now().Add(-test.failedAgo), Caller: row.Caller, Method: row.Method, Address: "192.0.2.7:80", Status: "UNAVAILABLE",
				}}, 5)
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
	reports := newReports()
	reports.report.Rows[0].Outcomes[1].Minute = 6
	reports.calls = slices.Repeat(reports.calls, 3)
	once := reports.calls[2]
	once.Address, once.Callee.Pod = "192.0.2.9:50051", "cart-c"
	reports.calls = append(reports.calls, once)
	e := &Explainer{Reports: reports, Peering: &peering.Peering{}, Store: newEmptyStore()}
	const suffix = " in the last minute failed with UNAVAILABLE"
	for _, test := range []struct {
		name, want string
		add        func(*Explanation)
	}{
		{"pod", "6 calls to this pod" + suffix, func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-a"))
		}},
		{"another pod of the revision", "", func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-b"))
		}},
		{"a pod with one failed call", "", func(out *Explanation) {
			e.addReportedPod(out, newReportedPod("cart", "cart-c"))
		}},
		{"workload", "6 of 129 calls to this workload" + suffix, func(out *Explanation) {
			e.addReportedWorkload(out, "shop", "Deployment/cart")
		}},
		{"workload without failures", "", func(out *Explanation) {
			e.addReportedWorkload(out, "shop", "Deployment/web")
		}},
		{"gRPC service", "10 of 133 calls to this service" + suffix, func(out *Explanation) {
			e.addReportedService(out, "shop.v1.Cart", "")
		}},
		{"Service", "6 of 129 calls to this Service" + suffix, func(out *Explanation) {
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

func TestOneFailureAmongManyCallsNeedsNoAction(t *testing.T) {
	for succeeded, wantAction := range map[uint64]bool{1308: false, 0: true} {
		reports := newReports()
		reports.calls = reports.calls[1:2]
		reports.calls[0].ReasonCode = callstats.ReasonConnectionRefused
		reports.report.Rows[0].Outcomes[0].Minute = succeeded
		reports.report.Rows[0].Outcomes[1].Minute = 1
		c := &call{
			query:     &query{Explainer: &Explainer{Reports: reports, Store: newEmptyStore()}},
			Call:      &Call{From: "shop/web-a", Authority: ownAddress, Code: codeOK, Do: doNothing},
			namespace: "shop",
			caller:    newReportedPod("web", "web-a"),
			name:      resources.NameRoute{Service: "shop.v1.Cart", Method: "Get"},
		}
		c.addReportedAt(netip.MustParseAddrPort("192.0.2.7:50051"))
		c.addReported(0)
		hasWarning := c.stepsForWarnings() != ""
		if c.Failing != "" || hasWarning != wantAction || c.Do.isOptional == wantAction {
			t.Errorf("with %d successful calls: failing %q, advice %q, warning %t", succeeded, c.Failing, c.Do, hasWarning)
		}
	}
}

func newEmptyStore() *kube.Store { return kube.NewStore(nodecache.New(nodecache.Options{}), nil) }

func TestOneFailureDuringATakeoverNeedsNoAction(t *testing.T) {
	for _, test := range []struct {
		state       health.State
		agentAge    time.Duration
		wantWarning bool
	}{
		{health.ByOtherAgent, 3 * callstats.FlushInterval, false},
		{health.OK, 0, false}, // the sidecar has yet to send its counters to this agent
		{health.OK, 3 * callstats.FlushInterval, true},
	} {
		reports := newReports()
		reports.calls = reports.calls[1:2]
		reports.report.Rows = nil
		e := &Explainer{Reports: reports, Store: newEmptyStore(), Health: &health.Registry{}, Started: time.Now().Add(-test.agentAge)}
		e.Health.Set(health.Calls, test.state)
		c := &call{
			query:     &query{Explainer: e},
			Call:      &Call{From: "shop/web-a", Authority: ownAddress, Code: codeOK, Do: doNothing},
			namespace: "shop",
			caller:    newReportedPod("web", "web-a"),
			name:      resources.NameRoute{Service: "shop.v1.Cart", Method: "Get"},
		}
		c.addReported(0)
		if hasWarning := c.stepsForWarnings() != ""; hasWarning != test.wantWarning {
			t.Errorf("with the calls component %q after %v, the warning is %t", test.state, test.agentAge, hasWarning)
		}
	}
}
