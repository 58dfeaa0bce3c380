package calls_test

import (
	"regexp"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestOnlyMarkedDenialsAreFailures(t *testing.T) {
	const path = "/" + get + "?200,-,7,-,application/grpc"
	for _, limit := range []int{calls.DefaultSeries, 0} {
		n := newNode(t)
		n.tune = func(o *calls.Options) { o.Series = limit }
		a, e := n.start(), n.envoy("web")
		e.connect(a)
		e.flush(5*time.Second,
			series{path + ",!DENIED", "7", "", 1, 1},
			series{path + ",!-", "7", "", 2, 2},
			series{path + ",!invented", "7", "", 4, 4},
			series{path, "7", "", 8, 8}, // without a mark
			series{"/" + get + "?,!DENIED", "0", "", 16, 16})
		method := get
		if limit == 0 {
			method = callstats.MethodOther
		}
		a.waitTotal(method, "PERMISSION_DENIED", 15)
		sum := callstats.Group([]callstats.Report{a.Report()}, func(*callstats.Row) bool { return true })[true]
		if sum.Total != 31 || sum.TotalFailed != 1 || sum.LastFailure.IsZero() {
			t.Errorf("with %d series: got %+v, want 1 failure in 31 calls", limit, sum)
		}
	}
}

func TestShedAndLimitedCallsAreApartFromTheServersFailures(t *testing.T) {
	const unavailable, exhausted = "?200,-,14,-,application/grpc,!", "?200,-,8,-,application/grpc,!"
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second,
		series{"/" + get + unavailable + "-", "14", "", 1, 1},
		series{"/" + get + exhausted + "-", "8", "", 2, 2},
		series{"/" + get + unavailable + "SHED", "14", "UO", 4, 4},
		series{"/" + get + exhausted + "RATE_LIMITED", "8", "", 8, 8},
		series{"/shop.v1.Cart/Invented" + exhausted + "RATE_LIMITED", "8", "", 16, 16})
	a.waitTotal("shop.v1.Cart/"+callstats.MethodOther, "RESOURCE_EXHAUSTED", 16)
	sum := callstats.Group([]callstats.Report{a.Report()}, func(r *callstats.Row) string { return r.Method })[get]
	if sum.Rejected(callstats.Shed) != 4 || sum.Rejected(callstats.RateLimited) != 8 || sum.Latency.Count() != 3 {
		t.Errorf("got %+v, want 4 shed and 8 limited calls, and the latencies of the other 3", sum)
	}
	metrics := a.metrics()
	for _, want := range []string{
		`"UNAVAILABLE",response_flags="".* 1\n`,
		`"RESOURCE_EXHAUSTED",response_flags="".* 2\n`,
		`"UNAVAILABLE",response_flags="SHED".* 4\n`,
		`"RESOURCE_EXHAUSTED",response_flags="RATE_LIMITED".* 8\n`,
	} {
		if !regexp.MustCompile(want).MatchString(metrics) {
			t.Errorf("no match for %s in\n%s", want, metrics)
		}
	}
}
