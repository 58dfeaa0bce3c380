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

func TestStreamThatDeliversMessagesUntilItsDeadlineHasNotFailed(t *testing.T) {
	for name, end := range map[string]struct {
		path, status, code, flag string
		flags                    *accesslog.ResponseFlags
	}{
		"reset by the client": {onlyHeaders, "", "2", "DR", &accesslog.ResponseFlags{DownstreamRemoteReset: true}},
		"reset by the server": {onlyHeaders, "", "2", "UR", &accesslog.ResponseFlags{UpstreamRemoteReset: true}},
		"status in trailers":  {"/" + get + "?200,4,-,-,application/grpc,!-", "4", "4", "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t)
			a, e := n.start(), n.envoy("web")
			e.connect(a)
			e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
			a.waitTotal(get, "OK", 1)
			stream := func(firstResponse time.Duration, bodyBytes uint64) *accesslog.HTTPAccessLogEntry {
				c := entry(8*time.Second, "8S", end.status, end.flags)
				c.CommonProperties.TimeToFirstUpstreamRxByte = durationpb.New(firstResponse)
				c.Response.ResponseCode = wrapperspb.UInt32(200)
				c.Response.ResponseBodyBytes = bodyBytes
				return c
			}
			watch, silent := stream(time.Millisecond, 100), stream(time.Millisecond, 0)
			lateUnary := stream(7999*time.Millisecond, 100)
			n.log(a, e.pod, watch, watch, watch, silent, lateUnary)
			e.flush(10*time.Second, series{end.path, end.code, end.flag, 5, 5})
			e.flushUntilTotal(a, "DEADLINE_EXCEEDED", 5, series{end.path, end.code, end.flag, 5, 0})
			sum := callstats.Group([]callstats.Report{a.Report()}, func(*callstats.Row) bool { return true })[true]
			if sum.TotalFailed != 2 {
				t.Errorf("got %+v, want 2 failures", sum.Outcomes)
			}
			recent, _ := a.Recent(time.Minute)
			for _, c := range recent {
				if isWatch := c.ID <= 3; c.IsFailure() == isWatch || c.Failed() == isWatch {
					t.Errorf("call %d has the reason %q", c.ID, c.Why())
				}
			}
			if metrics := a.metrics(); !strings.Contains(metrics, `"DEADLINE_EXCEEDED",response_flags="STREAM_DEADLINE"`) {
				t.Errorf("the streams have no series in\n%s", metrics)
			}
		})
	}
}
