package calls

import (
	"context"
	"testing"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/ejection"
)

func TestOnlyFailedConnectionsToEndpointsEnableEjection(t *testing.T) {
	var got ejection.Level
	r := &Receiver{o: Options{ConnectionFailed: func(_ context.Context, _ string, l ejection.Level) { got = l }}}
	logged := func(version accesslog.HTTPAccessLogEntry_HTTPVersion, wasOpen bool) func() {
		flags := &accesslog.ResponseFlags{UpstreamConnectionTermination: wasOpen, UpstreamConnectionFailure: !wasOpen}
		e := &accesslog.HTTPAccessLogEntry{ProtocolVersion: version, CommonProperties: &accesslog.AccessLogCommon{
			ResponseFlags:   flags,
			UpstreamCluster: "prod/shop.Cart",
		}}
		return func() { r.addLoggedFailures(&stream{}, decode.ParseCalls(e)) }
	}
	canceled := func(after time.Duration, attempts uint32, sent *durationpb.Duration) func() {
		e := &accesslog.HTTPAccessLogEntry{CommonProperties: &accesslog.AccessLogCommon{
			UpstreamCluster: "prod/shop.Cart", UpstreamRequestAttemptCount: attempts,
			Duration: durationpb.New(after), TimeToFirstUpstreamTxByte: sent,
		}}
		return func() { r.addFutileWaits(&stream{}, decode.ParseCalls(e)) }
	}
	counted := func(cluster string, before, after float64) func() {
		f := &dto.MetricFamily{Name: proto.String("cluster.upstream_cx_connect_fail"), Metric: []*dto.Metric{{
			Label:   []*dto.LabelPair{{Name: proto.String("envoy.cluster_name"), Value: &cluster}},
			Counter: &dto.Counter{Value: &after},
		}}}
		st := &stream{failures: connectionFailures{totals: map[uint64]float64{decode.Hash(f.GetName(), cluster): before}}}
		return func() { r.addCountedFailures(st, []*dto.MetricFamily{f}) }
	}
	for name, c := range map[string]struct {
		report func()
		want   ejection.Level
	}{
		"undelivered call":           {logged(accesslog.HTTPAccessLogEntry_HTTP11, false), ejection.Unreachable},
		"lost HTTP/2 connection":     {logged(accesslog.HTTPAccessLogEntry_HTTP2, true), ejection.Failed},
		"closed HTTP/1.1 connection": {logged(accesslog.HTTPAccessLogEntry_HTTP11, true), ejection.None},
		"waited for a connection":    {canceled(time.Second, 1, nil), ejection.Failed},
		"waited for a cluster":       {canceled(time.Second, 0, nil), ejection.None},
		"waited for a response":      {canceled(time.Second, 1, durationpb.New(1)), ejection.None},
		"canceled immediately":       {canceled(time.Millisecond, 1, nil), ejection.None},
		"retried call":               {counted("prod/shop_Cart", 1, 2), ejection.Failed},
		"earlier failure":            {counted("prod/shop_Cart", 2, 2), ejection.None},
		"agent was down":             {counted("fingerpost", 0, 2), ejection.None},
	} {
		got = ejection.None
		if c.report(); got != c.want {
			t.Errorf("%s: level %d, want %d", name, got, c.want)
		}
	}
}
