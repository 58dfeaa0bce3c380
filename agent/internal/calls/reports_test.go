package calls_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// log sends access log entries for a pod.
func (n *node) log(a *agent, pod string, entries ...*accesslog.HTTPAccessLogEntry) {
	n.t.Helper()
	conn, err := grpc.NewClient("unix:"+a.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	stream, err := accesslogservice.NewAccessLogServiceClient(conn).StreamAccessLogs(metadata.AppendToOutgoingContext(context.Background(), "pod", pod))
	if err != nil {
		n.t.Fatal(err)
	}
	if err := stream.Send(&accesslogservice.StreamAccessLogsMessage{
		Identifier: &accesslogservice.StreamAccessLogsMessage_Identifier{Node: &corev3.Node{Id: pod}, LogName: callstats.AccessLogName},
		LogEntries: &accesslogservice.StreamAccessLogsMessage_HttpLogs{HttpLogs: &accesslogservice.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: entries}},
	}); err != nil {
		n.t.Fatal(err)
	}
	if _, err := stream.CloseAndRecv(); err != nil {
		n.t.Fatal(err)
	}
}

// entry returns a call of Get to the cart pod.
func entry(took time.Duration, timeout, status string, flags *accesslog.ResponseFlags) *accesslog.HTTPAccessLogEntry {
	e := &accesslog.HTTPAccessLogEntry{
		CommonProperties: &accesslog.AccessLogCommon{
			StartTime: timestamppb.New(time.Now().Add(-took)), Duration: durationpb.New(took), UpstreamCluster: "shop/shop.v1.Cart", ResponseFlags: flags,
			UpstreamRequestAttemptCount: 1,
			UpstreamRemoteAddress:       &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: "10.0.0.3", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 50051}}}},
		},
		Request:  &accesslog.HTTPRequestProperties{Authority: "cart:50051", Path: "/" + get, RequestMethod: corev3.RequestMethod_POST, RequestHeaders: map[string]string{"content-type": "application/grpc"}},
		Response: &accesslog.HTTPResponseProperties{},
	}
	if timeout != "" {
		e.Request.RequestHeaders["grpc-timeout"] = timeout
	}
	if status != "" {
		e.Response.ResponseCode = wrapperspb.UInt32(200)
		e.Response.ResponseTrailers = map[string]string{"grpc-status": status, "grpc-message": "no\x1b[31m such"}
	}
	return e
}

func TestSingleCallsAreJoined(t *testing.T) {
	n := newNode(t)
	failures := make(chan *calls.Failure, 10)
	n.tune = func(o *calls.Options) { o.Failed = func(f *calls.Failure) { failures <- f } }
	a := n.start()
	a.Tap("shop/web-5f6b8-1")
	n.log(a, "shop/web-5f6b8-1",
		entry(time.Millisecond, "", "0", nil),
		entry(time.Millisecond, "1S", "12", nil),
		entry(48*time.Millisecond, "50m", "", &accesslog.ResponseFlags{DownstreamRemoteReset: true}),
		entry(10*time.Millisecond, "50m", "", &accesslog.ResponseFlags{DownstreamRemoteReset: true}),
		entry(50*time.Millisecond, "50m", "14", &accesslog.ResponseFlags{UpstreamRemoteReset: true}),
		entry(time.Millisecond, "", "14", &accesslog.ResponseFlags{UpstreamConnectionFailure: true}),
		&accesslog.HTTPAccessLogEntry{},
	)
	recent, complete := a.Recent(time.Minute)
	var got []string
	for i := range recent {
		got = append(got, strings.TrimSpace(fmt.Sprintf("%d %s %s", recent[i].ID, recent[i].Status, recent[i].Reason)))
	}
	byID := strings.Join(got, "\n")
	for _, want := range []string{"1 OK", "2 UNIMPLEMENTED", "3 DEADLINE_EXCEEDED deadline exceeded", "4 CANCELLED canceled by client", "5 DEADLINE_EXCEEDED deadline exceeded", "6 UNAVAILABLE connection failed", "7 CANCELLED"} {
		if !strings.Contains(byID+"\n", want+"\n") {
			t.Errorf("no call is %q", want)
		}
	}
	if len(recent) != 7 || !complete {
		t.Errorf("complete: %v; calls:\n%s", complete, byID)
	}
	f := <-failures
	if f.Status != "UNIMPLEMENTED" || f.Reason != "" || !f.Authenticated || f.Owner != (nodecache.OwnerKey{UID: "cart-5f6b8", Revision: "5f6b8"}) || f.Message != "no [31m such" ||
		f.Caller.Pod != "web-5f6b8-1" || f.Callee.Pod != "cart-5f6b8-1" || f.Callee.Revision != "cart-5f6b8" || f.Address != "10.0.0.3:50051" || f.Deadline != 1 {
		t.Errorf("%+v", f)
	}
	if more := len(failures); more != 3 {
		t.Errorf("%d further calls failed", more)
	}
}

// The paths with which a sidecar counts the calls of the method get that end without a gRPC status.
const (
	noResponse  = "/" + get + "?0,-,-,-,-,!-"
	onlyHeaders = "/" + get + "?200,-,-,-,application/grpc,!-"
)

func TestDeadlinesAreNotCancelledCalls(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	a.waitTotal(get, "OK", 1)
	reset := &accesslog.ResponseFlags{DownstreamRemoteReset: true}
	n.log(a, e.pod, entry(50*time.Millisecond, "50m", "", reset), entry(40*time.Millisecond, "50m", "", reset), entry(time.Millisecond, "50m", "", reset))
	e.flush(10*time.Second, series{"/" + get, "0", "", 1, 0}, series{noResponse, "", "DR", 3, 3})
	e.flushUntilTotal(a, "DEADLINE_EXCEEDED", 2, series{"/" + get, "0", "", 1, 0}, series{noResponse, "", "DR", 3, 0})
	a.waitTotal(get, "CANCELLED", 1)
}

// Envoy counts a stream that the server resets after the response headers as UNKNOWN.
func TestResetStreamsAreDeadlineExceededOrInternal(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	a.waitTotal(get, "OK", 1)
	reset := func(took time.Duration) *accesslog.HTTPAccessLogEntry {
		e := entry(took, "50m", "", &accesslog.ResponseFlags{UpstreamRemoteReset: true})
		e.Response = &accesslog.HTTPResponseProperties{ResponseCode: wrapperspb.UInt32(200)}
		return e
	}
	n.log(a, e.pod, reset(50*time.Millisecond), reset(51*time.Millisecond), reset(time.Millisecond))
	e.flush(10*time.Second, series{"/" + get, "0", "", 1, 0}, series{onlyHeaders, "2", "UR", 3, 3})
	e.flushUntilTotal(a, "DEADLINE_EXCEEDED", 2, series{"/" + get, "0", "", 1, 0}, series{onlyHeaders, "2", "UR", 3, 0})
	a.waitTotal(get, "INTERNAL", 1)
}

func TestSuccessorGoesOnCounting(t *testing.T) {
	n := newNode(t)
	old, e := n.start(), n.envoy("web")
	e.connect(old)
	e.flush(5*time.Second, series{"/" + get, "0", "", 10, 10})
	old.waitTotal(get, "OK", 10)
	successor := n.start() // it already holds the sockets
	e.flush(10*time.Second, series{"/" + get, "0", "", 12, 2})
	old.waitTotal(get, "OK", 12)
	next, short := n.envoy("app"), n.envoy("cart")
	next.connect(successor)
	next.flush(5*time.Second, series{"/" + get, "0", "", 100, 100})
	short.connect(successor) // and exits before the successor starts counting
	short.flush(time.Second, series{"/" + get, "0", "", 1000, 1000})
	if err := short.stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if rows := successor.Report().Rows; len(rows) > 0 {
		t.Errorf("two agents count: %+v", rows)
	}
	old.holds.Set(false)
	old.CloseStreams(context.Background(), 0)
	e.connect(successor)
	e.flush(15*time.Second, series{"/" + get, "0", "", 15, 3})
	successor.waitTotal(get, "OK", 1115)
	if rows := old.Report().Rows; len(rows) > 0 {
		t.Errorf("two agents count: %+v", rows)
	}
}

func TestForgedReportsCountAsTheirSendersAlone(t *testing.T) {
	n := newNode(t)
	n.tune = func(o *calls.Options) { o.Series = 64 }
	a, honest, liar := n.start(), n.envoy("web"), n.envoy("app")
	honest.connect(a)
	honest.flush(5*time.Second, series{"/" + get, "0", "", 5, 5})
	a.waitTotal(get, "OK", 5)
	liar.id = honest.id
	liar.connect(a)
	var invented []series
	for i := range 1000 {
		invented = append(invented, series{fmt.Sprintf("/shop.v1.S%d/M", i), "0", "", 1, 1})
	}
	liar.flush(5*time.Second, invented...)
	labels := []*dto.LabelPair{{Name: proto.String(callstats.TagCall), Value: proto.String(strings.Repeat("x", 1<<20))}, nil, {}}
	lies := &metricsservice.StreamMetricsMessage{EnvoyMetrics: []*dto.MetricFamily{nil, {}, {Name: proto.String(callstats.StatDuration), Metric: []*dto.Metric{nil, {Histogram: &dto.Histogram{
		SampleCount: proto.Uint64(3), SampleSum: proto.Float64(math.NaN()), Bucket: []*dto.Bucket{nil, {UpperBound: proto.Float64(math.NaN()), CumulativeCount: proto.Uint64(9)}, {UpperBound: proto.Float64(-1)}},
	}}}}}}
	for _, total := range []float64{math.NaN(), math.Inf(1), -1, 1e300, 0} {
		lies.EnvoyMetrics = append(lies.EnvoyMetrics, &dto.MetricFamily{Name: proto.String(callstats.StatTotal), Metric: []*dto.Metric{{Label: labels, Counter: &dto.Counter{Value: &total}}}})
	}
	if err := liar.stream.Send(lies); err != nil {
		t.Fatal(err)
	}
	// The caller may use a quarter of the series. Its remaining calls are counted without a method.
	a.waitTotal(callstats.MethodOther, "OK", 1000-64/4)
	honest.flush(10*time.Second, series{"/" + get, "0", "", 7, 2}, series{"/shop.v1.Cart/Put", "0", "", 1, 1})
	a.waitTotal(get, "OK", 7)
	a.waitTotal("shop.v1.Cart/Put", "OK", 1)
	for _, r := range a.Report().Rows {
		if (r.Caller.Workload == "Deployment/web") != strings.HasPrefix(r.Method, "shop.v1.Cart/") {
			t.Errorf("%+v", r)
		}
	}
}

func TestTwoEnvoysOfAPodAreCountedApart(t *testing.T) {
	n := newNode(t)
	a, first, second := n.start(), n.envoy("web"), n.envoy("web")
	second.started = first.started
	first.connect(a)
	second.connect(a)
	for i := range 4 {
		first.flush(time.Duration(i+1)*5*time.Second, series{"/" + get, "0", "", uint64(100 * (i + 1)), 100})
		second.flush(time.Duration(i+1)*5*time.Second, series{"/" + get, "0", "", uint64(10 * (i + 1)), 10})
	}
	// A second stream looks like a reconnect until the first one reports again, so both keep reporting, like real
	// Envoys.
	uptime := 20 * time.Second
	rig.Eventually(t, soon, func() error {
		uptime += 5 * time.Second
		first.flush(uptime, series{"/" + get, "0", "", 400, 0})
		second.flush(uptime, series{"/" + get, "0", "", 40, 0})
		return a.checkTotal(get, "OK", 440)
	})
}

func TestTapEndsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		var on atomic.Int32
		n.tune = func(o *calls.Options) {
			o.SetTap = func(pod string, tapped bool) {
				if pod != "shop/web-5f6b8-1" {
					t.Errorf("%s is tapped", pod)
				}
				if tapped {
					on.Add(1)
				} else {
					on.Add(-1)
				}
			}
		}
		r := calls.New(n.options())
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		var holding notify.Flag
		holding.Set(true)
		go func() { defer close(done); r.Run(ctx, &holding) }()
		for range 3 { // tap clients poll
			r.Tap("shop/web-5f6b8-1")
			r.Tap("shop/nobody")
			time.Sleep(5 * time.Second)
			if on.Load() != 1 {
				t.Fatal("the tap has ended while somebody polls")
			}
		}
		time.Sleep(10 * time.Second)
		if on.Load() != 0 {
			t.Error("the tap goes on")
		}
		cancel()
		<-done
	})
}

func TestPrometheusGetsNoTotalsThatGoBack(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 10, 10}, series{"/" + get, "14", "UF,URX", 1, 1})
	a.waitTotal(get, "OK", 10)
	const calls = `grpc_client_calls_total{destination_revision="cart-5f6b8",destination_service="",destination_workload="cart",destination_workload_namespace="shop",` +
		`grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE",response_flags="UF,URX",source_workload="web",source_workload_namespace="shop",tls="false"} 1`
	if got := a.metrics(); !strings.Contains(got, calls) || !strings.Contains(got, "grpc_client_call_duration_seconds_bucket") {
		t.Errorf("%s", got)
	}
	a.stop()
	a = n.start()
	a.waitTotal(get, "OK", 10)
	if got := a.metrics(); strings.Contains(got, "grpc_client") {
		t.Errorf("sidecars had no time to report:\n%s", got)
	}
}

func TestCountingFollowsTheSockets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		var holding notify.Flag
		r := calls.New(n.options())
		go r.Run(t.Context(), &holding)
		file := statedir.New[any](n.stateDir, statedir.Calls, nil, nil)
		for _, step := range []struct {
			name   string
			do     func()
			locked bool
		}{
			{"without the sockets", func() {}, false},
			{"with the sockets", func() { holding.Set(true) }, true},
			{"streams of a replaced socket closed", func() { r.CloseStreams(t.Context(), 0) }, true},
			{"sockets released", func() { holding.Set(false) }, true},
			{"nobody closed the streams", func() { time.Sleep(5 * time.Second) }, false},
			{"predecessor saved late", func() {
				unlock, _ := file.TryOwn()
				holding.Set(true)
				time.Sleep(3 * time.Second)
				unlock()
				time.Sleep(time.Second)
			}, true},
			{"handover", func() { holding.Set(false); r.CloseStreams(t.Context(), 0) }, false},
		} {
			step.do()
			synctest.Wait()
			unlock, err := file.TryOwn()
			if unlock(); errors.Is(err, statedir.ErrLocked) != step.locked {
				t.Errorf("%s: locking returned %v, want locked=%t", step.name, err, step.locked)
			}
		}
	})
}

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

func TestUsageHasTheNewCallsOfEachReport(t *testing.T) {
	n, usage := newNode(t), make(chan uint64, 4)
	n.tune = func(o *calls.Options) { o.Usage = func(_ string, count, _ uint64) { usage <- count } }
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 3, 3})
	e.flush(10*time.Second, series{"/" + get, "0", "", 10, 7}, series{"/" + get, "14", "UF", 1, 1})
	if first, second := <-usage, <-usage; first != 3 || second != 8 {
		t.Errorf("got %d and %d calls, want 3 and 8", first, second)
	}
}

// The history records only calls from authenticated pods. An impostor can neither add nor hide entries.
func TestHistoryHasTheCallsOfAuthenticatedPods(t *testing.T) {
	n, history := newNode(t), callhistory.New()
	n.tune = func(o *calls.Options) { o.Used = history.Use }
	a := n.start()
	claims := n.envoy("web")
	claims.pod = ""
	claims.connect(a)
	claims.flush(5*time.Second, series{"/" + get, "0", "", 3, 3}, series{"/shop.v1.Cart/Put", "0", "", 3, 3})
	a.waitTotal(get, "OK", 3)
	e := n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1}, series{"/shop.v1.Cart/Invented", "12", "", 2, 2})
	rig.Eventually(t, soon, func() error {
		if uses := history.All("").Uses; len(uses) != 1 || uses[0].Method != get || uses[0].Caller.String() != "shop/Deployment/web" ||
			uses[0].Callee != (callstats.Party{Namespace: "shop", Workload: "Deployment/cart"}) {
			return fmt.Errorf("%+v", uses)
		}
		return nil
	})
}
