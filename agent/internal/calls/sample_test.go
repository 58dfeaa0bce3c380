package calls_test

import (
	"net/netip"
	"testing"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// observing starts a receiver, and returns a function that logs an entry and returns what the load balancer got.
func observing(n *node) func(*accesslog.HTTPAccessLogEntry) []balance.Call {
	observed := make(chan []balance.Call, 1)
	n.tune = func(o *calls.Options) { o.Observe = func(_ string, calls ...balance.Call) { observed <- calls } }
	a := n.start()
	return func(e *accesslog.HTTPAccessLogEntry) []balance.Call {
		n.log(a, "shop/web-5f6b8-1", e)
		return <-observed
	}
}

func TestCallsAreClassifiedForTheLoadBalancer(t *testing.T) {
	const took = time.Second
	edited := func(edit func(*accesslog.HTTPAccessLogEntry)) *accesslog.HTTPAccessLogEntry {
		e := entry(took, "", "0", nil)
		edit(e)
		return e
	}
	http := func(code uint32) *accesslog.HTTPAccessLogEntry {
		return edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.Request.RequestHeaders = nil
			e.Request.Path, e.Response = "/users/17", &accesslog.HTTPResponseProperties{ResponseCode: wrapperspb.UInt32(code)}
		})
	}
	rejected := func(status, name string) *accesslog.HTTPAccessLogEntry {
		e := entry(took, "", status, nil)
		e.Response.ResponseHeaders = map[string]string{callstats.RejectionHeader: name}
		return e
	}
	reset := &accesslog.ResponseFlags{DownstreamRemoteReset: true}
	for name, c := range map[string]struct {
		entry *accesslog.HTTPAccessLogEntry
		want  balance.Call
	}{
		"OK":                  {entry(took, "", "0", nil), balance.Call{Sampled: true}},
		"UNAVAILABLE":         {entry(took, "", "14", nil), balance.Call{Outcome: balance.Failed}},
		"RESOURCE_EXHAUSTED":  {entry(took, "", "8", nil), balance.Call{Outcome: balance.Failed}},
		"NOT_FOUND":           {entry(took, "", "5", nil), balance.Call{Outcome: balance.Rejected, Status: 5}},
		"DEADLINE_EXCEEDED":   {entry(took, "1S", "4", nil), balance.Call{Outcome: balance.TimedOut, Deadline: took}},
		"reset at deadline":   {entry(took, "1S", "", reset), balance.Call{Outcome: balance.TimedOut, Deadline: took}},
		"canceled":            {entry(took, "", "", reset), balance.Call{Outcome: balance.Canceled, Verdict: callstats.VerdictFailure}},
		"the sidecar's limit": {entry(took, "", "14", &accesslog.ResponseFlags{UpstreamOverflow: true}), balance.Call{Outcome: balance.Neutral}},
		"rate limited":        {rejected("8", callstats.RateLimited), balance.Call{Outcome: balance.RateLimited}},
		"denied":              {rejected("7", callstats.Denied), balance.Call{Outcome: balance.Neutral}},
		"HTTP 200":            {http(200), balance.Call{Method: "POST", Sampled: true}},
		"HTTP 404":            {http(404), balance.Call{Method: "POST", Sampled: true, Outcome: balance.Rejected, Status: 404}},
		"HTTP 503":            {http(503), balance.Call{Method: "POST", Outcome: balance.Failed}},
		"HTTP 429":            {http(429), balance.Call{Method: "POST", Outcome: balance.Failed}},
		"gRPC-Web": {edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.Request.RequestHeaders["content-type"] = "application/grpc-web+proto"
			e.Response.ResponseHeaders = map[string]string{"content-type": "application/grpc-web+proto"}
			e.Response.ResponseTrailers = nil
		}), balance.Call{Sampled: true, Verdict: callstats.VerdictUnseen}},
		"the client's hedge": {edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.Request.RequestHeaders[callstats.PreviousAttemptsHeader] = "1"
		}), balance.Call{Sampled: true, IsAlwaysLogged: true}},
		"retried": {edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.CommonProperties.TimeToFirstUpstreamTxByte = durationpb.New(took - time.Millisecond)
			e.CommonProperties.TimeToFirstUpstreamRxByte = durationpb.New(took - time.Millisecond/4)
		}), balance.Call{Sampled: true, Duration: time.Millisecond, FirstResponse: 750 * time.Microsecond}},
		"server stream": {edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.CommonProperties.TimeToFirstUpstreamRxByte = durationpb.New(time.Millisecond)
		}), balance.Call{Sampled: true, LooksLikeStream: true, FirstResponse: time.Millisecond}},
		"client stream": {edited(func(e *accesslog.HTTPAccessLogEntry) {
			e.CommonProperties.TimeToLastRxByte = durationpb.New(took)
		}), balance.Call{Sampled: true, LooksLikeStream: true}},
	} {
		if common := c.entry.CommonProperties; common.TimeToLastRxByte == nil {
			common.TimeToLastRxByte = durationpb.New(0)
		}
		want := c.want
		want.Cluster, want.Addr = "shop/shop.v1.Cart", netip.MustParseAddr("10.0.0.3")
		want.End = c.entry.CommonProperties.StartTime.AsTime().Add(took)
		want.Total = took
		if want.Outcome == balance.Failed || want.Outcome == balance.TimedOut {
			want.Verdict = callstats.VerdictFailure
		}
		if want.Method == "" {
			want.Method = "/" + get
		}
		if want.Duration == 0 {
			want.Duration = took
		}
		observe := observing(newNode(t)) // an agent remembers how long calls take
		if got := observe(c.entry); len(got) != 1 || got[0] != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

func TestSamplesDoNotEvictFailures(t *testing.T) {
	n := newNode(t)
	a := n.start()
	entries := []*accesslog.HTTPAccessLogEntry{entry(time.Millisecond, "", "14", nil)}
	for range 1000 {
		entries = append(entries, entry(time.Millisecond, "", "0", nil))
	}
	n.log(a, "shop/web-5f6b8-1", entries...)
	if recent, complete := a.Recent(time.Minute); len(recent) != 1 || !recent[0].Failed() || !complete {
		t.Errorf("%d recent calls, complete: %v; want only the failure", len(recent), complete)
	}
}
