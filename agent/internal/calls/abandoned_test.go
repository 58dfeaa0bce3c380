package calls_test

import (
	"strings"
	"testing"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestOnlyCanceledCallsThatWaitedTooLongHaveFailed(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	a.waitTotal(get, "OK", 1)
	canceled := func(after time.Duration) *accesslog.HTTPAccessLogEntry {
		c := entry(after, "", "", &accesslog.ResponseFlags{DownstreamRemoteReset: true})
		c.CommonProperties.TimeToLastRxByte = durationpb.New(time.Millisecond)
		return c
	}
	hedge, watch := canceled(time.Second), canceled(time.Minute)
	hedge.Request.RequestHeaders[callstats.PreviousAttemptsHeader] = "1"
	watch.CommonProperties.TimeToFirstUpstreamRxByte = durationpb.New(time.Millisecond)
	watch.Response.ResponseCode, watch.Response.ResponseBodyBytes = wrapperspb.UInt32(200), 100
	n.log(a, e.pod, canceled(time.Second), canceled(time.Second), canceled(10*time.Millisecond), hedge)
	n.log(a, e.pod, watch)
	counters := []series{{noResponse, "2", "DR", 4, 0}, {onlyHeaders, "2", "DR", 1, 0}}
	e.flush(10*time.Second, counters...)
	e.flushUntilTotal(a, "CANCELLED", 5, counters...)

	sum := callstats.Group([]callstats.Report{a.Report()}, func(*callstats.Row) bool { return true })[true]
	if rate, isKnown := sum.SuccessRate(); rate != 0.5 || !isKnown || sum.Failed != 2 {
		t.Errorf("the success rate of %+v is %v, want 2 of 4 calls", sum.Outcomes, rate)
	}
	recent, _ := a.Recent(time.Minute)
	for _, c := range recent {
		if isAbandoned := c.ID <= 2; c.IsFailure() != isAbandoned || c.Failed() != isAbandoned {
			t.Errorf("call %d has the reason %q", c.ID, c.Why())
		}
	}
	for _, flags := range []string{callstats.Abandoned, callstats.StreamCanceled} {
		if metrics := a.metrics(); !strings.Contains(metrics, `"CANCELLED",response_flags="`+flags+`"`) {
			t.Errorf("%s has no series in\n%s", flags, metrics)
		}
	}
}
