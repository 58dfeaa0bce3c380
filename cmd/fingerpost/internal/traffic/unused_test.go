package traffic

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestUnusedMethodsAreListedWithWhatIsNotKnown(t *testing.T) {
	since := time.Now().AddDate(0, 0, -10).UTC().Format(time.DateOnly)
	unused := callstats.Unused{
		Since: since, Days: 30,
		Methods: []callstats.UnusedMethod{
			{Callee: callstats.Party{Namespace: "bank", Workload: "StatefulSet/pay"}, Method: "bank.v1.Pay/Refund"},
			{Callee: callstats.Party{Namespace: "shop", Workload: "Deployment/cart"}, Method: "shop.v1.Cart/Drop", Last: "2026-03-01"},
		},
		Silent: []callstats.Silent{{Client: "shop/old-1", Reason: "its bootstrap is too old; restart the pod"}},
	}
	a := startFakeAgent(t, map[string]any{"/calls/unused": unused})
	out, _, err := a.run(t, "calls", "--unused")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"NAMESPACE  WORKLOAD         METHOD              LAST CALL",
		"bank       StatefulSet/pay  bank.v1.Pay/Refund  never seen",
		"shop       Deployment/cart  shop.v1.Cart/Drop   2026-03-01",
		"call history starts on " + since + " and covers only 10 days of the requested 30; it excludes callers without a sidecar",
		"shop/old-1 does not report calls: its bootstrap is too old; restart the pod",
	} {
		if !strings.Contains(out, want+"\n") {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
	out, _, err = a.run(t, "calls", "--unused", "-o", "json", "Cart")
	var got callstats.Unused
	if err != nil || json.Unmarshal([]byte(out), &got) != nil || len(got.Methods) != 1 || got.Methods[0].Method != "shop.v1.Cart/Drop" || got.Since != since {
		t.Errorf("%v\n%s", err, out)
	}
	if out, _, err = a.run(t, "calls", "--unused", "-n", "shop"); err != nil || strings.Contains(out, "bank.v1") {
		t.Errorf("%v\n%s", err, out)
	}
	for _, args := range [][]string{{"--days", "3"}, {"--unused", "--days", "0"}, {"--unused", "-o", "dot"}, {"--unused", "card"}} {
		if out, _, err := a.run(t, append([]string{"calls"}, args...)...); err == nil || out != "" {
			t.Errorf("%v: %v, %q", args, err, out)
		}
	}
}

func TestRevisionThatFailsMoreIsNamed(t *testing.T) {
	a := startFakeAgent(t, map[string]any{"/calls": sampleReports()})
	const says = "shop/Deployment/cart: revision cart-2 failed 100% of its calls in the last minute; other revisions failed 0% of comparable calls"
	if out, _, err := a.run(t, "top", "--watch=false"); err != nil || !strings.Contains(out, says) {
		t.Errorf("top: %v\n%s", err, out)
	}
	for workload, want := range map[string]bool{"shop/cart": true, "shop/Deployment/cart": true, "shop/web": false} {
		got := agent.Explanation{Verdict: "serves shop.v1.Cart", Facts: []agent.Fact{{What: "pod", Says: "runs"}}}
		AddReports(t.Context(), agentclient.ForNode(a.socket), "workload", url.Values{"name": {workload}}, &got)
		if last := got.Facts[len(got.Facts)-1]; got.Facts[0].Says != "runs" || (last.Says == says) != want {
			t.Errorf("%s: %+v", workload, got)
		}
	}
}

func TestUnknownMethodsAreNotTakenForUsed(t *testing.T) {
	shop := callstats.Unused{Since: "2026-01-10", Days: 1, Unlisted: []callstats.Party{{Namespace: "bank", Workload: "Deployment/pay"}, {Namespace: "shop", Workload: "Deployment/cart"}}}
	a := startFakeAgent(t, map[string]any{"/calls/unused": shop})
	const unknown = "cannot list the methods of servers without reflection: Deployment/cart"
	out, errs, err := a.run(t, "calls", "--unused", "-n", "shop", "--days", "1")
	if err != nil || errs != "cannot list unused methods in namespace shop: no methods were discovered by reflection\n" || !strings.Contains(out, "\n"+unknown+"\n") {
		t.Errorf("%v %s\n%s", err, errs, out)
	}
	if _, _, err := a.run(t, "calls", "--unused", "-n", "shop", "cart"); err == nil || err.Error() != unknown {
		t.Errorf("of a workload: %v", err)
	}
	shop.Unlisted, shop.Listed = nil, 5
	a.set("/calls/unused", shop)
	if _, errs, err := a.run(t, "calls", "--unused", "-n", "shop"); err != nil || errs != "all discovered methods in namespace shop were called in the last 30 days\n" {
		t.Errorf("%v %s", err, errs)
	}
}

func TestExplanationHasTheReportsOfAllNodes(t *testing.T) {
	explanation := []byte(`{"verdict":"runs","facts":[{"what":"pod","says":"x"},{"what":"reported","says":"no call"},{"what":"port","says":"y"}]}`)
	failed := []callstats.Call{{Status: "UNAVAILABLE", ReasonCode: callstats.ReasonConnectionRefused, Attempts: 8}}
	for _, test := range []struct {
		s      subject
		failed []callstats.Call
		want   string
	}{
		{subject{kind: "workload", name: "shop/cart"}, nil, "660 calls to this workload in the last minute, 98.18% successful; not OK: 12 UNAVAILABLE (connection refused)"},
		{subject{kind: "workload", name: "shop/web"}, nil, "no calls to this workload in the last minute"},
		{subject{kind: "service", name: "bank/pay"}, nil, "12 calls to this service in the last minute, 100% successful; not OK: 6 CANCELLED"},
		{subject{kind: "service", name: "bank.v1.Pay", only: "cellar"}, nil, "no calls to this service in the last minute"},
		{subject{kind: "service", name: "shop.v1.Cart", only: "shop"}, nil, "660 calls to this service in the last minute, 98.18% successful; not OK: 12 UNAVAILABLE (connection refused)"},
		{subject{kind: "pod", name: "shop/cart-1-a", revision: "cart-1"}, failed, "648 calls to pods of cart-1 in the last minute, 100% successful (as of up to 10s ago); 1 call to this pod failed, most recently with UNAVAILABLE connection failed: connection refused (8 attempts)"},
	} {
		var got agent.Explanation
		if err := json.Unmarshal(explanation, &got); err != nil {
			t.Fatal(err)
		}
		setReported(&got, test.s.describe(sampleReports(), test.failed))
		test.want += "; reported by sidecars on all nodes, except for 3 clients; see fingerpost calls"
		if len(got.Facts) != 3 || got.Facts[1].Says != test.want || got.Facts[2].Says != "y" || got.Verdict != "runs" {
			t.Errorf("%+v: %+v\nwant %s", test.s, got, test.want)
		}
	}
}

func TestFailuresOnAnyNodeLeadTheExplanation(t *testing.T) {
	pod := subject{kind: "pod", name: "shop/cart-1-a", revision: "cart-2"}
	for _, test := range []struct {
		subject subject
		failed  []callstats.Call
		want    string
	}{
		{subject{kind: "workload", name: "shop/cart"}, nil, "12 of 660 calls to this workload in the last minute failed with UNAVAILABLE"},
		{subject{kind: "workload", name: "shop/web"}, nil, ""},
		{subject{kind: "service", name: "bank/pay"}, nil, ""}, // CANCELLED is not a failure
		{pod, nil, ""}, // other pods of its revision fail
		{pod, []callstats.Call{{Status: "INTERNAL"}}, ""},
		{pod, slices.Repeat([]callstats.Call{{Status: "INTERNAL"}}, 9), "9 calls to this pod in the last minute failed with INTERNAL"},
	} {
		if got := test.subject.summarizeFailures(sampleReports(), test.failed); got != test.want {
			t.Errorf("%+v: got %q, want %q", test.subject, got, test.want)
		}
	}
}

func TestEveryGapInTheHistoryIsACaveat(t *testing.T) {
	cart := callstats.Party{Namespace: "shop", Workload: "Deployment/cart"}
	for want, edit := range map[string]func(*callstats.Unused){
		"":                    func(*callstats.Unused) {},
		"covers only":         func(u *callstats.Unused) { u.Days = 100000 },
		"size limit":          func(u *callstats.Unused) { u.Evicted = true },
		"shop/job-1 does not": func(u *callstats.Unused) { u.Silent = []callstats.Silent{{Client: "shop/job-1"}} },
		"other namespaces":    func(u *callstats.Unused) { u.SilentElsewhere = true },
		"did not respond: n2": func(u *callstats.Unused) { u.Unanswered = []string{"n2"} },
		"plain HTTP":          func(u *callstats.Unused) { u.ServingHTTP = []callstats.Party{cart} },
		"tunneled":            func(u *callstats.Unused) { u.Tunneled = []callstats.Party{cart} },
	} {
		u := callstats.Unused{Since: "2020-01-01", Days: 30, Methods: []unusedMethod{{Callee: cart, Method: "a.A/M"}}}
		edit(&u)
		a := startFakeAgent(t, map[string]any{"/calls/unused": u})
		out, _, err := a.run(t, "calls", "--unused")
		if err != nil || !strings.Contains(out, want) || strings.Contains(out, "cannot tell") != (want != "") {
			t.Errorf("%q: %v\n%s", want, err, out)
		}
		var got struct{ Caveats []string }
		out, _, err = a.run(t, "calls", "--unused", "-o", "json")
		if err != nil || json.Unmarshal([]byte(out), &got) != nil || len(got.Caveats) != min(len(want), 1) {
			t.Errorf("%q: %v\n%s", want, err, out)
		}
	}
}

func TestUnusedMethodsOfAFullHistoryHaveAWarning(t *testing.T) {
	for _, evicted := range []bool{false, true} {
		unused := &callstats.Unused{Methods: []unusedMethod{{Method: "a.A/M"}}, Evicted: evicted}
		if notes := strings.Join(describeCaveats(unused, nil, ""), "\n"); strings.Contains(notes, "may be in use") != evicted {
			t.Errorf("evicted is %t, and the notes are:\n%s", evicted, notes)
		}
	}
}
