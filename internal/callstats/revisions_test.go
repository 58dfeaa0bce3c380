package callstats_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// calls is a row with calls from one workload to one revision of Deployment/cart.
func calls(caller, revision string, all, failed uint64) callstats.Row {
	return callstats.Row{
		Caller: callstats.Party{Namespace: "shop", Workload: caller}, Method: "shop.v1.Cart/Get",
		Callee:   callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Revision: revision},
		Outcomes: []callstats.Outcome{{Status: "OK", Minute: all - failed}, {Status: "INTERNAL", Minute: failed}},
	}
}

func TestRevisionIsWorseOnlyIfItsCallsSaySoClearly(t *testing.T) {
	limited := calls("web", "cart-2", 1000, 900)
	limited.Outcomes[1].ReasonCode = callstats.ReasonRateLimited
	for name, test := range map[string]struct {
		rows  []callstats.Row
		worse string // a revision; empty: none
	}{
		"a new revision that fails":         {[]callstats.Row{calls("web", "cart-1", 1000, 2), calls("web", "cart-2", 100, 30)}, "cart-2"},
		"everything fails":                  {[]callstats.Row{calls("web", "cart-1", 1000, 0), calls("web", "cart-2", 20, 20)}, "cart-2"},
		"a new rate limit":                  {[]callstats.Row{calls("web", "cart-1", 1000, 0), limited}, ""},
		"few calls":                         {[]callstats.Row{calls("web", "cart-1", 1000, 0), calls("web", "cart-2", 5, 5)}, ""},
		"a small difference of many calls":  {[]callstats.Row{calls("web", "cart-1", 1e6, 1000), calls("web", "cart-2", 1e6, 1500)}, ""},
		"a large difference of small rates": {[]callstats.Row{calls("web", "cart-1", 1e6, 100), calls("web", "cart-2", 1e6, 1500)}, "cart-2"},
		"chance":                            {[]callstats.Row{calls("web", "cart-1", 300, 6), calls("web", "cart-2", 300, 15)}, ""},
		"both fail":                         {[]callstats.Row{calls("web", "cart-1", 300, 200), calls("web", "cart-2", 300, 210)}, ""},
		"one revision":                      {[]callstats.Row{calls("web", "cart-1", 300, 200)}, ""},
		"rows of two nodes":                 {[]callstats.Row{calls("web", "cart-1", 500, 1), calls("web", "cart-1", 500, 1), calls("web", "cart-2", 50, 15), calls("web", "cart-2", 50, 15)}, "cart-2"},
		// Batch always fails half of its calls, and nearly all of them reach the new revision.
		"another mix of callers": {[]callstats.Row{
			calls("web", "cart-1", 1000, 0), calls("web", "cart-2", 100, 0), calls("batch", "cart-1", 10, 5), calls("batch", "cart-2", 1000, 500),
		}, ""},
		"calls that only one revision got": {[]callstats.Row{calls("web", "cart-1", 1000, 0), calls("batch", "cart-2", 1000, 500)}, ""},
	} {
		got := callstats.WorseRevisions([]callstats.Report{{Rows: test.rows[:1]}, {Rows: test.rows[1:]}})
		if len(got) > 1 || test.worse == "" && len(got) > 0 || test.worse != "" && (len(got) == 0 || got[0].Revision != test.worse) {
			t.Errorf("%s: %v, want %q", name, got, test.worse)
		}
	}
	got := callstats.WorseRevisions([]callstats.Report{{Rows: []callstats.Row{calls("web", "cart-1", 1000, 5), calls("web", "cart-2", 100, 30)}}})
	if want := "shop/Deployment/cart: revision cart-2 failed 30% of its calls in the last minute; other revisions failed 0.5% of comparable calls"; len(got) != 1 || got[0].String() != want {
		t.Errorf("%v, want %s", got, want)
	}
}

// Two revisions that are the same are never told apart, in a month of minutes with 5 % of failures.
func TestEqualRevisionsAreNotToldApart(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 30 * 24 * 60 {
		failures := func(calls int) (n uint64) {
			for range calls {
				if random.IntN(20) == 0 {
					n++
				}
			}
			return n
		}
		rows := []callstats.Row{calls("web", "cart-1", 400, failures(400)), calls("web", "cart-2", 100, failures(100))}
		if got := callstats.WorseRevisions([]callstats.Report{{Rows: rows}}); len(got) > 0 {
			t.Fatalf("%v of %s", got, strings.TrimSpace(rows[1].Callee.String()))
		}
	}
}
