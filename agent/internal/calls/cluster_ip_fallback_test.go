package calls_test

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestOnlyTaggedCallsAreClusterIPFallbacks(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.service = "cart"
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 8, 8}) // to a pod that the agent has not seen
	e.serviceOwner = callstats.FallbackOwner
	e.flush(10*time.Second,
		series{"/" + get, "0", "", 1, 1},
		series{"/" + get, "5", "", 2, 2},
		series{"/" + get, "14", "UF", 4, 4}) // not served
	check := func(when string) {
		const method = "shop.v1.Cart/" + callstats.MethodOther
		a.waitTotal(method, "OK", 9)
		if rows := a.Report().Rows; len(rows) != 1 || rows[0].ClusterIPFallbacks != 3 {
			t.Errorf("%s: got %+v, want one row with 3 fallbacks", when, rows)
		}
	}
	check("at first")
	a.stop()
	a = n.start()
	check("after a restart")
}
