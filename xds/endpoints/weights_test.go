package endpoints

import (
	"math"
	"net/netip"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestEndpointWeightsAreValidAndNeverAllEqual(t *testing.T) {
	for _, n := range []int{2, 3, 200, 50_000} {
		es := slices.Repeat([]Endpoint{At(netip.MustParseAddrPort("10.0.0.1:80"))}, n)
		for generation := range uint64(50_000 / n) {
			weights, sum := endpointWeights(es, generation), uint64(0)
			for _, w := range weights {
				sum += uint64(w)
			}
			if low, high := slices.Min(weights), slices.Max(weights); low == high || high-low > low/100 || sum > math.MaxUint32 {
				t.Fatalf("%d weights range from %d to %d, and their sum is %d", n, low, high, sum)
			}
		}
	}
}

func TestRetryBudgetGivesAFailingPodItsOwnLocality(t *testing.T) {
	es := []Endpoint{At(netip.MustParseAddrPort("10.0.0.1:80")), At(netip.MustParseAddrPort("10.0.0.2:80"))}
	es[0].Weight = 0.01
	for policy, want := range map[*nodecache.Policy]int{nil: 1, {RetryOn: "unavailable"}: 2, {RetryBudget: 5}: 2, {HedgeDelay: 1}: 2} {
		c := &Cluster{Endpoints: es}
		c.Policy = policy
		plan := Planner{Locality: &Locality{}}.Plan(c, Client{})
		if len(plan.Groups) != want {
			t.Errorf("policy %+v: got %d localities, want %d", policy, len(plan.Groups), want)
		}
	}
}
