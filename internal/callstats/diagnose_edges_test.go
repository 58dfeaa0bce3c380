package callstats_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestProblemOfAnEdge(t *testing.T) {
	now := time.Now()
	calls := func(n uint64, status string, reason callstats.ReasonCode) callstats.Outcome {
		return callstats.Outcome{Status: status, ReasonCode: reason, Total: n, Minute: n}
	}
	type outcomes = []callstats.Outcome
	outage := outcomes{calls(60, "UNAVAILABLE", ""), calls(500, "OK", "")}
	canceled := outcomes{calls(20, "CANCELLED", callstats.ReasonClientCanceled)}
	var unary callstats.Latency
	unary.Observe(time.Millisecond)
	const failing = "calls-failing: 60 of 560 calls from shop/web to shop/cart failed in the last minute, "
	for name, test := range map[string]struct {
		row  callstats.Row
		want string
	}{
		"calls still succeed": {
			callstats.Row{Outcomes: outage, LastFailure: now, LastSuccess: now.Add(-10 * time.Second)},
			"warning " + failing + "with UNAVAILABLE",
		},
		"all current calls fail": {
			callstats.Row{Outcomes: outage, LastFailure: now, LastSuccess: now.Add(-35 * time.Second)},
			"failure " + failing + "with UNAVAILABLE, and none has succeeded for 35s",
		},
		"several statuses": {
			callstats.Row{Outcomes: outcomes{calls(20, "UNKNOWN", ""), calls(40, "INTERNAL", ""), calls(500, "OK", "")}},
			"warning " + failing + "40 of them with INTERNAL",
		},
		"nearly all fail": {
			callstats.Row{Outcomes: outcomes{calls(95, "INTERNAL", ""), calls(5, "OK", "")}},
			"failure calls-failing: 95 of 100 calls from shop/web to shop/cart failed in the last minute, with INTERNAL",
		},
		"both of two fail": {
			callstats.Row{Outcomes: outcomes{calls(2, "INTERNAL", "")}},
			"warning calls-failing: 2 of 2 calls from shop/web to shop/cart failed in the last minute, with INTERNAL",
		},
		"nearly all are unauthenticated": {
			callstats.Row{Outcomes: outcomes{calls(99, "UNAUTHENTICATED", ""), calls(1, "OK", "")}},
			"note calls-not-ok: 99 of 100 calls from shop/web to shop/cart ended with UNAUTHENTICATED in the last minute",
		},
		"canceled unary calls": {
			callstats.Row{Outcomes: canceled, Latency: unary},
			"note calls-not-ok: 20 of 20 calls from shop/web to shop/cart ended with CANCELLED in the last minute",
		},
		"canceled streams":   {row: callstats.Row{Outcomes: canceled}},
		"most are not found": {row: callstats.Row{Outcomes: outcomes{calls(80, "NOT_FOUND", ""), calls(20, "OK", "")}}},
		"a few calls":        {row: callstats.Row{Outcomes: outcomes{calls(4, "NOT_FOUND", "")}}},
		"renewed watches": {
			row: callstats.Row{Outcomes: outcomes{calls(20, "DEADLINE_EXCEEDED", callstats.ReasonStreamDeadline)}},
		},
	} {
		test.row.Caller = callstats.Party{Namespace: "shop", Workload: "web"}
		test.row.Callee = callstats.Party{Namespace: "shop", Workload: "cart"}
		var got []string
		for _, p := range callstats.DiagnoseCalls([]callstats.Report{{Rows: []callstats.Row{test.row}}}) {
			got = append(got, string(p.Severity)+" "+p.Code+": "+p.Text())
		}
		if strings.Join(got, "\n") != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestCauseTellsTheDeadlineFromTheServersStatus(t *testing.T) {
	for seconds, want := range map[float64]string{
		10:  "192.0.2.1:80 missed the client's deadline of 10s",
		0.5: "192.0.2.1:80 returned DEADLINE_EXCEEDED: database timeout",
	} {
		call := callstats.Call{
			Address: "192.0.2.1:80", Status: "DEADLINE_EXCEEDED", ReasonCode: callstats.ReasonDeadlineExceeded,
			Message: "database timeout", Seconds: seconds, Deadline: 10,
		}
		if got := call.Diagnose().What; got != want {
			t.Errorf("after %gs: got %q, want %q", seconds, got, want)
		}
	}
}
