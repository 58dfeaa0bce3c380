package calls

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"
	"unicode"
	"unsafe"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// replayed is a stream of an authenticated pod that ends after its messages.
type replayed[M, A any] struct {
	grpc.ServerStream
	pod      string
	messages []*M
}

func (s *replayed[M, A]) Context() context.Context {
	return ads.WithCaller(context.Background(), ads.Caller{Identity: ads.Identity{Pod: s.pod, Method: ads.MethodToken}})
}

func (s *replayed[M, A]) SendAndClose(*A) error { return nil }

func (s *replayed[M, A]) Recv() (*M, error) {
	if len(s.messages) == 0 {
		return nil, io.EOF
	}
	m := s.messages[0]
	s.messages = s.messages[1:]
	return m, nil
}

type (
	replayedMetrics = replayed[metricsservice.StreamMetricsMessage, metricsservice.StreamMetricsResponse]
	replayedLogs    = replayed[accesslogservice.StreamAccessLogsMessage, accesslogservice.StreamAccessLogsResponse]
)

// newCountingReceiver returns a receiver that counts in memory. The pods shop/web-0 and shop/web-1 have mTLS, and belong
// to workloads of different kinds with the same name.
func newCountingReceiver(redirects bool) (*Receiver, *prometheus.Registry) {
	directory, registry := nodecache.New(nodecache.Options{}), prometheus.NewRegistry()
	store := kube.NewStore(directory, nil)
	store.SetLocalNode("n1")
	for i, kind := range []string{"StatefulSet", "DaemonSet"} {
		p := podtest.ServingPod(fmt.Sprint("web-", i), fmt.Sprint("uid-", i), fmt.Sprint("10.0.0.", i+1))
		p.Namespace, p.Spec.NodeName = "shop", "n1"
		p.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: "web", UID: p.UID, Controller: new(true)}}
		p.Spec.InitContainers = []corev1.Container{{
			Name: "fingerpost", RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
			Ports: []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}},
		}}
		store.Upsert(kube.Convert(p))
	}
	o := Options{
		Node: "n1", ClusterDomain: "cluster.local", Directory: directory, Store: store, Series: 16,
		Authorize: func(context.Context) error { return nil },
		Health:    &health.Registry{}, Logger: slog.New(slog.DiscardHandler), Metrics: registry,
	}
	if redirects {
		o.Destination = func(netip.Addr) (netip.AddrPort, bool) { return netip.MustParseAddrPort("10.0.0.2:80"), true }
	}
	r := New(o)
	r.acquire(false)
	return r, registry
}

// metricOf returns a metric that has the value as a counter, a gauge and a histogram.
func metricOf(name, tag string, value float64) *dto.MetricFamily {
	return &dto.MetricFamily{Name: &name, Metric: []*dto.Metric{{
		Label:   []*dto.LabelPair{{Name: new(callstats.TagCall), Value: &tag}, {Name: new("envoy.cluster_name"), Value: &tag}},
		Counter: &dto.Counter{Value: &value},
		Gauge:   &dto.Gauge{Value: &value},
		Histogram: &dto.Histogram{
			SampleCount: new(uint64(2)), SampleSum: &value,
			Bucket: []*dto.Bucket{{UpperBound: &value, CumulativeCount: new(uint64(1))}},
		},
	}}}
}

func sumOfCalls(s *ledger.Ledger) (n uint64) {
	for _, calls := range s.Totals.Snapshot().Calls {
		n += calls
	}
	return n
}

// FuzzMetrics has two sidecars report a message, to which two metrics are added. Whatever they report, the node's
// metrics can be scraped, served and saved, and stay within the series limit.
func FuzzMetrics(f *testing.F) {
	const ok, caller = "0|-|shop/web|shop/a.B|/a.B/Get", "cart (" + mtls.URIPrefix + "shop/sa/cart)"
	const canceled = "2|DR|shop/web+tls|backend/shop/web/80|/a.B/Get"
	const served = "-|-|-|allowed|denied|" + caller + "|/a.B/Get"
	message, err := proto.Marshal(&metricsservice.StreamMetricsMessage{EnvoyMetrics: []*dto.MetricFamily{
		metricOf(callstats.StatUptime, "", 5), metricOf(callstats.StatTotal, ok, 2), metricOf(callstats.StatDuration, ok, 900),
	}})
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range [][4]string{
		{callstats.StatTotal, canceled, callstats.StatDurationCut, canceled},
		{callstats.StatTotal, "HTTP 404|-|shop/web|shop/a.B|/a.B/Get", callstats.StatTotal, "HTTP 404|-|shop/web|shop/a.B|/a.B/Put"},
		{callstats.StatHTTP, "200|-|-|at/web.shop.svc.cluster.local:80/|", callstats.StatTotal, "14|UH|-|at/\xff.shop:80/a.B|/a.B/Get"},
		{callstats.StatTotal, "14|UF,URX|-|to/127.128.0.1/a.B|/a.B/Get", callstats.StatHTTP, "|DC|-|-|"},
		{callstats.StatConnections, "UF|tunnel/127.128.0.1|-|tunnel_response:403", "cluster." + callstats.StatOpen, "tcp/127_128_0_1"},
		{callstats.StatServed, served, callstats.StatInboundTunnels, "-|-|-|denied|-|" + caller + "|5432"},
		{callstats.StatRefused, "-|-|-|denied|-|-|", "listener.15008.ssl.fail_verify_san", ""},
	} {
		f.Add(message, s[0], s[1], s[2], s[3], 3.0, true)
		f.Add([]byte{}, s[0], s[1], s[2], s[3], float64(1<<52-1), false)
	}
	f.Add([]byte{}, callstats.StatServed, served, "", "", 3.0, true)
	f.Add(message, callstats.StatUptime, "", callstats.StatDuration, ok, math.NaN(), true)
	f.Fuzz(func(t *testing.T, message []byte, name1, tag1, name2, tag2 string, value float64, redirects bool) {
		var flushes []*metricsservice.StreamMetricsMessage
		for _, value := range []float64{value, 2 * value} {
			m := &metricsservice.StreamMetricsMessage{}
			if proto.Unmarshal(message, m) != nil {
				return
			}
			m.EnvoyMetrics = append(m.EnvoyMetrics, metricOf(name1, tag1, value), metricOf(name2, tag2, value))
			flushes = append(flushes, m)
		}
		r, registry := newCountingReceiver(redirects)
		for _, pod := range []string{"shop/web-0", "shop/web-1"} {
			if err := r.StreamMetrics(&replayedMetrics{pod: pod, messages: flushes}); err != nil {
				t.Fatal(err)
			}
		}
		later := time.Now().Add(time.Minute)
		final := r.ledger.Close(later)
		if _, err := registry.Gather(); err != nil {
			t.Errorf("the scrape failed: %v", err)
		}
		report, received := r.Report(), &authz.Report{Namespace: "shop"}
		r.ledger.Inbound.AddTo(received, 1, time.Now())
		if _, err := json.Marshal([]any{report, received}); err != nil {
			t.Errorf("the reports cannot be served: %v", err)
		}
		if name1 == callstats.StatServed && tag1 == served && value == 3 && len(message) == 0 && len(received.Rows) == 0 {
			t.Error("an inbound call was not counted")
		}
		for _, row := range report.Rows {
			if row.Caller.Namespace != "shop" || totals.BareName(row.Caller.Workload) != "web" {
				t.Errorf("calls were attributed to %+v", row.Caller)
			}
		}
		if n := r.ledger.Totals.Snapshot().Series; n > r.o.Series {
			t.Errorf("%d series exceed the limit of %d", n, r.o.Series)
		}
		var saved ledger.Saved
		data, err := json.Marshal(final)
		if err == nil {
			err = json.Unmarshal(data, &saved)
		}
		if got, want := sumOfCalls(saved.Restore(r.o.Series, later)), sumOfCalls(r.ledger); err != nil || got != want {
			t.Errorf("restored %d of %d calls: %v", got, want, err)
		}
	})
}

// FuzzAccessLog checks that a recorded call is bounded, printable and in the past.
func FuzzAccessLog(f *testing.F) {
	for _, edit := range []func(*accesslog.HTTPAccessLogEntry){
		func(*accesslog.HTTPAccessLogEntry) {},
		func(e *accesslog.HTTPAccessLogEntry) { e.Response.ResponseTrailers["grpc-status"] = "0" },
		func(e *accesslog.HTTPAccessLogEntry) { e.Request.Path, e.Response = "/users/17?key=secret", nil },
		func(e *accesslog.HTTPAccessLogEntry) { e.Request.Authority = strings.Repeat("é", decode.MaxText) },
		func(e *accesslog.HTTPAccessLogEntry) { e.CommonProperties.UpstreamCluster = "to/127.128.0.1/a.B" },
		func(e *accesslog.HTTPAccessLogEntry) { e.CommonProperties.Duration.Seconds = 1 << 32 },
		func(e *accesslog.HTTPAccessLogEntry) { e.CommonProperties.StartTime.Seconds = math.MinInt64 },
		func(e *accesslog.HTTPAccessLogEntry) { e.CommonProperties.StartTime.Seconds = math.MaxInt64 },
	} {
		address := &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: "10.0.0.2"}}
		e := &accesslog.HTTPAccessLogEntry{
			CommonProperties: &accesslog.AccessLogCommon{
				StartTime: &timestamppb.Timestamp{Seconds: 1_700_000_000}, Duration: durationpb.New(time.Second),
				UpstreamCluster: "at/web:80/a.B", UpstreamRemoteAddress: &corev3.Address{Address: address},
				ResponseFlags:                  &accesslog.ResponseFlags{UpstreamRemoteReset: true},
				UpstreamTransportFailureReason: "TLS error: Expired",
			},
			Request: &accesslog.HTTPRequestProperties{Path: "/a.B/Get", RequestHeaders: map[string]string{"grpc-timeout": "1S"}},
			Response: &accesslog.HTTPResponseProperties{
				ResponseCode:     wrapperspb.UInt32(200),
				ResponseTrailers: map[string]string{"grpc-status": "14", "grpc-message": "%1b[2J%ff"},
			},
		}
		edit(e)
		entry, err := proto.Marshal(e)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(entry, true)
		f.Add(entry, false)
	}
	f.Fuzz(func(t *testing.T, entry []byte, redirects bool) {
		e := &accesslog.HTTPAccessLogEntry{}
		if proto.Unmarshal(entry, e) != nil {
			return
		}
		r, _ := newCountingReceiver(redirects)
		r.o.Observe = func(_ string, calls ...balance.Call) {
			if len(calls) > 0 && len(calls[0].Cluster)+len(calls[0].Method) > 3*decode.MaxText {
				t.Errorf("the load balancer got %+v", calls[0])
			}
		}
		r.Tap("shop/web-0")
		logs := &accesslogservice.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: []*accesslog.HTTPAccessLogEntry{e}}
		err := r.StreamAccessLogs(&replayedLogs{pod: "shop/web-0", messages: []*accesslogservice.StreamAccessLogsMessage{
			{LogEntries: &accesslogservice.StreamAccessLogsMessage_HttpLogs{HttpLogs: logs}},
		}})
		recorded, _ := r.recent.EndedAfter(time.Time{})
		if err != nil || len(recorded) != 1 {
			t.Fatalf("recorded %d calls: %v", len(recorded), err)
		}
		call := recorded[0]
		if _, err := json.Marshal(call); err != nil {
			t.Errorf("the call cannot be served: %v", err)
		}
		for _, text := range []string{call.Authority, call.Cluster, call.Service, call.Method, call.Message, call.Reason, call.Address} {
			if len(text) > 2*decode.MaxText || strings.ContainsFunc(text, unicode.IsControl) {
				t.Errorf("recorded the text %q", text)
			}
		}
		r.recent.RemoveOld(time.Now().Add(2 * callstats.MaxAge))
		if left, _ := r.recent.EndedAfter(time.Time{}); len(left) > 0 {
			t.Errorf("the call does not expire, because it ends at %v", call.End())
		}
	})
}

func TestRecordedMethodDoesNotKeepTheQueryStringInMemory(t *testing.T) {
	r, _ := newCountingReceiver(false)
	path := "/a.B/Get?" + strings.Repeat("x", 1<<20)
	call := decode.ParseCalls(&accesslog.HTTPAccessLogEntry{Request: &accesslog.HTTPRequestProperties{Path: path}})[0]
	f, _ := r.resolver.ResolveCall(&attribution.Caller{}, call, nil)
	if f.Method != "a.B/Get" || unsafe.StringData(f.Method) == unsafe.StringData(path[1:]) {
		t.Errorf("the method %q is wrong, or shares memory with the path", f.Method)
	}
}
