package calls_test

import (
	"fmt"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	logservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// startUntested starts an agent, and connects a sidecar whose Envoy version is untested.
func startUntested(n *node) (*agent, *envoy) {
	a, e := n.start(), n.envoy("web")
	e.started = e.started.Add(time.Hour) // certainly after the agent
	e.connectUntested(a)
	return a, e
}

func (e *envoy) connectUntested(a *agent) {
	e.t.Helper()
	e.connect(a)
	e.sent = true
	node := &corev3.Node{
		Id:            e.id,
		UserAgentName: "envoy",
		UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
			Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: 99},
		}},
	}
	first := &metricsservice.StreamMetricsMessage{Identifier: &metricsservice.StreamMetricsMessage_Identifier{Node: node}}
	if err := e.stream.Send(first); err != nil {
		e.t.Fatal(err)
	}
}

// logCalls logs a successful call of 3 ms for each method, and returns when the agent has read the entries.
func (e *envoy) logCalls(a *agent, methods ...string) {
	e.t.Helper()
	conn, err := grpc.NewClient("unix:"+a.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		e.t.Fatal(err)
	}
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(e.t.Context(), "pod", e.pod)
	stream, err := logservice.NewAccessLogServiceClient(conn).StreamAccessLogs(ctx)
	if err != nil {
		e.t.Fatal(err)
	}
	logs := &logservice.StreamAccessLogsMessage_HTTPAccessLogEntries{}
	for _, method := range methods {
		tag := callstats.CallTag{Code: "0", Owner: "shop/cart-5f6b8", Cluster: "shop/shop.v1.Cart", Path: "/" + method}
		logs.LogEntry = append(logs.LogEntry, &accesslog.HTTPAccessLogEntry{CommonProperties: &accesslog.AccessLogCommon{
			CustomTags: map[string]string{callstats.StatTotal: tag.String()},
			Duration:   durationpb.New(3 * time.Millisecond),
		}})
	}
	// If Send fails, CloseAndRecv returns the reason.
	_ = stream.Send(&logservice.StreamAccessLogsMessage{
		Identifier: &logservice.StreamAccessLogsMessage_Identifier{
			Node: &corev3.Node{Id: e.id}, LogName: callstats.CounterLogName,
		},
		LogEntries: &logservice.StreamAccessLogsMessage_HttpLogs{HttpLogs: logs},
	})
	if _, err := stream.CloseAndRecv(); err != nil {
		e.t.Fatal(err)
	}
}

func (a *agent) waitUndercounted(pod string) {
	a.t.Helper()
	rig.Eventually(a.t, soon, func() error {
		if got := a.Report().Undercounted; len(got) != 1 || got[0].Client != pod {
			return fmt.Errorf("undercounted: %v, want %s", got, pod)
		}
		return nil
	})
}

func TestLoggedCallsAreCountedOnceAcrossRestarts(t *testing.T) {
	n := newNode(t)
	a, e := startUntested(n)
	e.logCalls(a, get, get)
	e.flush(5 * time.Second)
	a.waitTotal(get, "OK", 2)
	if r := a.Report(); len(r.Undercounted) > 0 || r.Rows[0].Latency.Buckets[3] != 2 {
		t.Errorf("%+v", r)
	}
	e.flush(10 * time.Second)
	e.logCalls(a, get, get)
	e.flush(15 * time.Second)
	a.waitTotal(get, "OK", 4)

	e.logCalls(a, get) // no flush follows
	a.stop()
	a = n.start()
	e.connectUntested(a)
	e.logCalls(a, get)
	e.flush(time.Minute)
	a.waitTotal(get, "OK", 6)
	a.waitUndercounted(e.pod)
}

func TestUnauthenticatedLogEntriesDoNotCountForAnAuthenticatedPod(t *testing.T) {
	a, e := startUntested(newNode(t))
	(&envoy{t: t, id: e.id}).logCalls(a, get, get)
	e.logCalls(a, get)
	e.flush(5 * time.Second)
	a.waitTotal(get, "OK", 1)
}

func TestLogEntriesThatEnvoyDroppedAreReported(t *testing.T) {
	a, e := startUntested(newNode(t))
	e.flush(5 * time.Second)
	e.more = []*dto.MetricFamily{{
		Name:   new(callstats.StatLogsDropped),
		Metric: []*dto.Metric{{Counter: &dto.Counter{Value: new(1.0)}}},
	}}
	e.flush(10 * time.Second)
	a.waitUndercounted(e.pod)
}

func TestLogEntriesBeyondTheSeriesLimitAreReported(t *testing.T) {
	a, e := startUntested(newNode(t))
	var methods []string
	for i := range callstats.MaxSeries + 1 {
		methods = append(methods, fmt.Sprint(get, i))
	}
	e.logCalls(a, methods...)
	e.flush(5 * time.Second)
	a.waitUndercounted(e.pod)
}
