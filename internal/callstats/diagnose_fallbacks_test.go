package callstats

import (
	"testing"
	"time"
)

func TestFallbacksAreOverOnceCallsHaveReachedThePodsForAWhile(t *testing.T) {
	fellBack := time.Unix(1e9, 0)
	web, pods := Party{Namespace: "shop", Workload: "Deployment/web"}, Party{Namespace: "shop", Revision: "cart-1"}
	fallback := Row{Caller: web, Service: "shop/cart", ClusterIPFallbacks: 3, LastSuccess: fellBack}
	balanced := func(service string, after time.Duration) Row {
		return Row{Caller: web, Callee: pods, Service: service, LastSuccess: fellBack.Add(after)}
	}
	for name, test := range map[string]struct {
		rows         []Row
		wantProblems int
	}{
		"no later call":   {[]Row{fallback}, 1},
		"some calls":      {[]Row{fallback, balanced("shop/cart", 5*time.Second)}, 1},
		"recovered":       {[]Row{fallback, balanced("shop/cart", 30*time.Second)}, 0},
		"another Service": {[]Row{fallback, balanced("shop/stock", 30*time.Second)}, 1},
	} {
		if got := diagnoseFallbacks([]Report{{Rows: test.rows}}); len(got) != test.wantProblems {
			t.Errorf("%s: got %v, want %d problems", name, got, test.wantProblems)
		}
	}
}
