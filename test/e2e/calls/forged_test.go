//go:build integration

package calls_test

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	entryv3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// counter returns a call counter as a sidecar would send it. labels alternates names and values.
func counter(name string, value float64, labels ...string) *dto.MetricFamily {
	m := &dto.Metric{Counter: &dto.Counter{Value: &value}}
	for i := 0; i < len(labels); i += 2 {
		m.Label = append(m.Label, &dto.LabelPair{Name: &labels[i], Value: &labels[i+1]})
	}
	return &dto.MetricFamily{Name: &name, Type: dto.MetricType_COUNTER.Enum(), Metric: []*dto.Metric{m}}
}

// forgedMetrics returns reports that no real Envoy would send: on behalf of another pod, for calls to other revisions,
// for 20,000 made-up methods, and with invalid values and labels.
func forgedMetrics() []*metricsv3.StreamMetricsMessage {
	about := func(path, code, owner string) []string {
		return []string{callstats.TagCall, callstats.CallTag{Code: code, Flags: "-", Owner: owner, Cluster: "prod/shop.v1.Cart", Path: path}.String()}
	}
	first := &metricsv3.StreamMetricsMessage{
		Identifier: &metricsv3.StreamMetricsMessage_Identifier{Node: &corev3.Node{Id: "prod/web-1-a"}},
		EnvoyMetrics: []*dto.MetricFamily{
			nil, {}, {Name: proto.String(callstats.StatTotal)}, {Name: proto.String(callstats.StatTotal), Metric: []*dto.Metric{nil, {}, {Counter: &dto.Counter{}}}},
			counter(callstats.StatUptime, 1),
			counter(callstats.StatTotal, 7),
			counter(callstats.StatTotal, 7, callstats.TagCall, "|||||||", callstats.TagCall, "0|-", "other", "label"),
			counter(callstats.StatTotal, 1e6, about("/shop.v1.Cart/Say", "14", "prod/cart-1")...),
			counter(callstats.StatTotal, 1e6, about("/shop.v1.Cart/Say", "0", "prod/web-1")...),
			counter(callstats.StatTotal, 1e6, about("/shop.v1.Cart/Say", "0", "kube-system/dns-1")...),
			counter(callstats.StatTotal, 1e6, about("/shop.v1.Stock/Forged", "0", "prod/stock-1")...),
			counter(callstats.StatTotal, 5, about("/shop.v1.Cart/"+strings.Repeat("Long", 1<<18), "0", "prod/cart-1")...),
			counter(callstats.StatTotal, 5, about("/shop.v1.Cart/Say", "\xff\n\"", "/")...),
		},
	}
	for _, value := range []float64{math.NaN(), math.Inf(1), math.Inf(-1), -5, 1e300, 0.5, 3, 2} {
		first.EnvoyMetrics = append(first.EnvoyMetrics, counter(callstats.StatTotal, value, about("/shop.v1.Cart/Say", "13", "prod/cart-2")...))
	}
	all := []*metricsv3.StreamMetricsMessage{first, {}}
	for i := range 10 {
		m := &metricsv3.StreamMetricsMessage{}
		for j := range 2000 {
			m.EnvoyMetrics = append(m.EnvoyMetrics, counter(callstats.StatTotal, 10, about(fmt.Sprintf("/shop.v1.Cart/Forged%d", i*2000+j), "0", "prod/cart-1")...))
		}
		all = append(all, m)
	}
	return all
}

// forgedLog returns fake access log entries: an empty one, and 2,000 that claim that a pod lacks its service.
func forgedLog() *accesslogv3.StreamAccessLogsMessage {
	entries := []*entryv3.HTTPAccessLogEntry{{}, {CommonProperties: &entryv3.AccessLogCommon{}, Request: &entryv3.HTTPRequestProperties{}, Response: &entryv3.HTTPResponseProperties{}}}
	for range 2000 {
		entries = append(entries, &entryv3.HTTPAccessLogEntry{
			CommonProperties: &entryv3.AccessLogCommon{
				StartTime: timestamppb.Now(), Duration: durationpb.New(-1), UpstreamCluster: "prod/shop.v1.Cart",
				UpstreamRemoteAddress: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
					Address: "10.77.5.1", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 50051},
				}}},
				CustomTags: map[string]string{callstats.EndpointOwner: "prod/cart-1"},
			},
			Request: &entryv3.HTTPRequestProperties{
				Path: "/shop.v1.Cart/Say", Authority: "cart", RequestHeaders: map[string]string{"content-type": "application/grpc"},
			},
			Response: &entryv3.HTTPResponseProperties{
				ResponseCode: wrapperspb.UInt32(200), ResponseTrailers: map[string]string{"grpc-status": "12", "grpc-message": strings.Repeat("x", 1000)},
			},
		})
	}
	return &accesslogv3.StreamAccessLogsMessage{
		Identifier: &accesslogv3.StreamAccessLogsMessage_Identifier{LogName: callstats.AccessLogName, Node: &corev3.Node{Id: "prod/web-1-a"}},
		LogEntries: &accesslogv3.StreamAccessLogsMessage_HttpLogs{HttpLogs: &accesslogv3.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: entries}},
	}
}

// A pod that forges reports cannot remove endpoints, or change routes or another pod's metrics. It can use at most a
// quarter of the series.
func TestForgedReportsChangeNothingOfOthers(t *testing.T) {
	s := newShop(t)
	web, liar := s.addCaller("web-1-a", "10.77.6.1"), s.addCaller("liar-1-a", "10.77.6.3")
	const series = 1000
	a := s.startAgent("--call-series", fmt.Sprint(series))
	web.connect()
	for i := range 100 {
		web.call(web.conns[i%3], "/shop.v1.Cart/Say", codes.Code(i%17))
	}
	last := func() { web.call(web.conns[0], "/shop.v1.Cart/Say", codes.OK) }
	s.expected.waitReported(t, a, last)
	watching := testbed.OpenADS(t, testbed.DialUnixFrom(t, web.Network, s.ADSSocket, "localhost"), client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	watching.SubscribeAll("prod/shop.v1.Cart", "prod/shop.v1.Stock")
	watching.WaitEndpoints("prod/shop.v1.Cart", "10.77.5.1:50051", "10.77.5.2:50051")
	watching.WaitEndpoints("prod/shop.v1.Stock", "10.77.5.3:50051")
	watching.WaitResources(xds.Listener, "egress")
	watching.WaitResources(xds.Route, "egress")
	services, versions := a.Services(), watching.Versions()

	conn := testbed.DialUnixFrom(t, liar.Network, s.ADSSocket, "localhost")
	t.Cleanup(func() { conn.Close() })
	metrics, err := metricsv3.NewMetricsServiceClient(conn).StreamMetrics(testbed.WithTimeout(t))
	if err != nil {
		t.Fatal(err)
	}
	for i, m := range forgedMetrics() {
		if err := metrics.Send(m); err != nil {
			t.Fatalf("forged report %d: %v", i, err)
		}
	}
	if _, err := metrics.CloseAndRecv(); err != nil {
		t.Errorf("the stream of forged reports: %v", err)
	}
	log, err := accesslogv3.NewAccessLogServiceClient(conn).StreamAccessLogs(testbed.WithTimeout(t))
	if err == nil {
		err = log.Send(forgedLog())
	}
	if err == nil {
		_, err = log.CloseAndRecv()
	}
	if err != nil {
		t.Errorf("the stream of forged calls: %v", err)
	}

	// The forged calls are attributed to the forger, and nothing else has changed.
	web.call(web.stock, "/shop.v1.Stock/Say", codes.OK) // its first call
	web.expect("stock-1", "shop.v1.Stock/Forged", web.stock, codes.Unimplemented)
	s.expected.ignore = "prod/Deployment/liar"
	r := s.expected.waitReported(t, a, last)
	forged := 0
	for _, row := range r.Rows {
		if row.Caller.Workload == "Deployment/liar" {
			forged += len(row.Outcomes)
		}
	}
	if forged == 0 || forged > series/4+10 {
		t.Errorf("%d outcomes of the forged reports are kept, of at most %d of all pods", forged, series)
	}
	if got := a.Services(); !reflect.DeepEqual(got, services) {
		t.Errorf("services were\n%+v\nand are\n%+v", services, got)
	}
	// Reports may change the weights within their own namespace, so only the addresses of Cart are compared.
	watching.WaitEndpoints("prod/shop.v1.Cart", "10.77.5.1:50051", "10.77.5.2:50051")
	got := watching.Versions()
	delete(got, "eds prod/shop.v1.Cart")
	delete(versions, "eds prod/shop.v1.Cart")
	if !reflect.DeepEqual(got, versions) {
		t.Errorf("a client had %v, and has %v", versions, got)
	}
}
