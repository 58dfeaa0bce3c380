package traffic

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestViewsSeparateShedAndLimitedCalls(t *testing.T) {
	shed, limited := callstats.ReasonOf(callstats.Shed), callstats.ReasonOf(callstats.RateLimited)
	cart := callstats.Row{
		Callee: callstats.Party{Namespace: "shop", Workload: "Deployment/cart"},
		Outcomes: []callstats.Outcome{
			{Status: "OK", Minute: 50},
			{Status: "UNAVAILABLE", ReasonCode: shed, Minute: 40},
			{Status: "HTTP 429", ReasonCode: limited, Minute: 9},
			{Status: "UNAVAILABLE", Minute: 1},
		},
	}
	recovered := callstats.Row{
		Callee:   callstats.Party{Namespace: "shop", Workload: "Deployment/stock"},
		Outcomes: []callstats.Outcome{{Status: "HTTP 429", Minute: 5}, {Status: "UNAVAILABLE", ReasonCode: shed, Total: 7}},
	}
	reports := []callstats.Report{{Rows: []callstats.Row{cart, recovered}}}
	expect := func(got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	cart.Caller = callstats.Party{Namespace: "shop", Workload: "Deployment/web"}
	column, _ := describeOutcomes(cart.Outcomes)
	expect(column, "41 UNAVAILABLE (40 load shedding), 9 HTTP 429 (rate limited)")
	expect(strings.Join(cli.ProblemLines(callstats.DiagnoseCalls([]callstats.Report{{Rows: []callstats.Row{cart}}})), "\n"),
		"warning[calls-rejected]: shop/Deployment/cart: "+
			"40 calls shed because of overload (fingerpost.dev/load-shedding; from shop/Deployment/web), "+
			"9 calls rate limited (fingerpost.dev/rate-limits; from shop/Deployment/web), "+
			"1 other failure; add replicas, reduce the load, or raise the rate limit")
	expect((&subject{kind: "workload", name: "shop/cart"}).summarizeFailures(reports, nil),
		"50 of 100 calls to this workload in the last minute failed with "+
			"HTTP 429 (rate limited) or UNAVAILABLE or UNAVAILABLE (load shedding)")
}
