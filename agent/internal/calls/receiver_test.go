package calls_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const soon = 20 * time.Second

// node holds the cluster state and the state directory that a node's agents share.
type node struct {
	t         *testing.T
	directory *nodecache.Directory
	store     *kube.Store
	stateDir  string
	tune      func(*calls.Options)
}

func newNode(t *testing.T) *node {
	n := &node{t: t, directory: nodecache.New(nodecache.Options{}), stateDir: t.TempDir(), tune: func(*calls.Options) {}}
	n.store = kube.NewStore(n.directory, nil)
	n.store.SetLocalNode("n1")
	for i, name := range []string{"web", "app", "cart"} {
		n.store.Upsert(kube.Convert(pod("n1", name, i+1)))
	}
	return n
}

// pod returns a pod of the named Deployment.
func pod(node, name string, number int) *corev1.Pod {
	owner := name + "-5f6b8"
	return podtest.New("shop", owner+"-1", podtest.UID(owner+"-1"), podtest.Revision(owner, owner),
		podtest.OnNode(node), podtest.Container("c", 50051), podtest.Ready(fmt.Sprintf("10.0.0.%d", number)))
}

// agent is a receiver behind a gRPC server, as in a real agent.
type agent struct {
	*calls.Receiver
	t        *testing.T
	socket   string
	registry *prometheus.Registry
	server   *grpc.Server
	holds    notify.Flag // it holds the sockets
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// options returns the options for a new agent.
func (n *node) options() calls.Options {
	o := calls.Options{
		Node: "n1", ClusterDomain: "cluster.local", Directory: n.directory, Store: n.store,
		Authorize: func(context.Context) error { return nil }, Series: calls.DefaultSeries, StateDir: n.stateDir,
		Health: &health.Registry{}, Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
	}
	n.tune(&o)
	return o
}

// start starts an agent that holds the sockets.
func (n *node) start() *agent {
	n.t.Helper()
	o := n.options()
	a := &agent{Receiver: calls.New(o), t: n.t, socket: filepath.Join(n.t.TempDir(), "ads.sock"), registry: o.Metrics.(*prometheus.Registry)}
	a.holds.Set(true)
	// Trust the pod name that the client sends.
	a.server = grpc.NewServer(append(calls.ServerOptions(), grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		md, _ := metadata.FromIncomingContext(s.Context())
		if pod := md.Get("pod"); len(pod) > 0 {
			s = authenticated{s, ads.WithCaller(s.Context(), ads.Caller{Identity: ads.Identity{Pod: pod[0], Method: "netns"}})}
		}
		return handle(srv, s)
	}))...)
	a.Register(a.server)
	l, err := net.Listen("unix", a.socket)
	if err != nil {
		n.t.Fatal(err)
	}
	var ctx context.Context
	ctx, a.cancel = context.WithCancel(context.Background())
	a.running.Go(func() { a.Run(ctx, &a.holds) })
	a.running.Go(func() { _ = a.server.Serve(l) })
	n.t.Cleanup(a.kill)
	return a
}

type authenticated struct {
	grpc.ServerStream
	ctx context.Context
}

func (s authenticated) Context() context.Context { return s.ctx }

// kill stops the agent without saving.
func (a *agent) kill() {
	a.cancel()
	a.server.Stop()
	a.running.Wait()
}

// stop shuts the agent down gracefully, like SIGTERM.
func (a *agent) stop() {
	a.cancel()
	a.cancel()
	a.CloseStreams(context.Background(), 0)
	a.kill()
}

// metrics returns the Prometheus output.
func (a *agent) metrics() string {
	w := httptest.NewRecorder()
	promhttp.HandlerFor(a.registry, promhttp.HandlerOpts{ErrorHandling: promhttp.HTTPErrorOnError}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	return w.Body.String()
}

// waitTotal waits until the calls with a method and status reach a total.
func (a *agent) waitTotal(method, status string, want uint64) {
	a.t.Helper()
	rig.Eventually(a.t, soon, func() error { return a.checkTotal(method, status, want) })
}

func (a *agent) checkTotal(method, status string, want uint64) error {
	got := uint64(0)
	report := a.Report()
	for _, r := range report.Rows {
		for _, o := range r.Outcomes {
			if r.Method == method && o.Status == status {
				got += o.Total
			}
		}
	}
	if got != want {
		return fmt.Errorf("%d calls of %s are %s, want %d; %+v", got, method, status, want, report.Rows)
	}
	return nil
}

// envoy is a fake reporting sidecar.
type envoy struct {
	address  string // if set, calls dial this pod address, and reach the pod only if they succeed
	t        *testing.T
	pod      string // the authenticated pod
	id       string // node.id
	started  time.Time
	service  string // if set, calls go to an endpoint of this Service instead of the cart pod
	stream   grpc.ClientStreamingClient[metricsservice.StreamMetricsMessage, metricsservice.StreamMetricsResponse]
	sent     bool
	unrouted bool                // calls have no cluster
	more     []*dto.MetricFamily // sent with each flush

	serviceOwner string // the owner tag of that Service's endpoint
}

// connect opens a stream to an agent, like a reconnecting Envoy.
func (e *envoy) connect(a *agent) {
	e.t.Helper()
	conn, err := grpc.NewClient("unix:"+a.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = conn.Close() })
	ctx := context.Background()
	if e.pod != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "pod", e.pod)
	}
	e.stream, err = metricsservice.NewMetricsServiceClient(conn).StreamMetrics(ctx)
	if err != nil {
		e.t.Fatal(err)
	}
	e.sent = false
}

// series is a counter with one latency sample per call since the last flush.
type series struct {
	path, code, flags string
	total, calls      uint64
}

// flushUntilTotal repeats the third flush until the agent has counted the calls of get that it holds.
func (e *envoy) flushUntilTotal(a *agent, status string, want uint64, counters ...series) {
	e.t.Helper()
	rig.Eventually(e.t, soon, func() error {
		e.flush(3*callstats.FlushInterval, counters...)
		return a.checkTotal(get, status, want)
	})
}

// flush sends counters at a time after the start.
func (e *envoy) flush(uptime time.Duration, counters ...series) {
	e.t.Helper()
	now := e.started.Add(uptime)
	m := &metricsservice.StreamMetricsMessage{EnvoyMetrics: []*dto.MetricFamily{{
		Name: proto.String(callstats.StatUptime), Metric: []*dto.Metric{{Gauge: &dto.Gauge{Value: proto.Float64(uptime.Seconds())}, TimestampMs: proto.Int64(now.UnixMilli())}},
	}}}
	m.EnvoyMetrics = append(m.EnvoyMetrics, e.more...)
	if !e.sent {
		m.Identifier = &metricsservice.StreamMetricsMessage_Identifier{Node: &corev3.Node{Id: e.id}}
		e.sent = true
	}
	for _, s := range counters {
		flags := s.flags
		if flags == "" {
			flags = "-"
		}
		call := callstats.CallTag{Code: s.code, Flags: flags, Owner: "shop/cart-5f6b8", Cluster: "shop/shop.v1.Cart", Path: s.path}
		if e.service != "" {
			call.Owner, call.Cluster = e.serviceOwner, "backend/shop/"+e.service+"/80"
		}
		if e.address != "" {
			if call.Cluster = "at/" + e.address + "/shop.v1.Cart"; s.code != "0" {
				call.Owner = ""
			}
		}
		if e.unrouted {
			call.Owner, call.Cluster = "-", "-"
		}
		labels := []*dto.LabelPair{{Name: proto.String(callstats.TagCall), Value: proto.String(call.String())}}
		m.EnvoyMetrics = append(m.EnvoyMetrics, &dto.MetricFamily{Name: proto.String(callstats.StatTotal), Metric: []*dto.Metric{{
			Label: labels, Counter: &dto.Counter{Value: proto.Float64(float64(s.total))},
		}}}, &dto.MetricFamily{Name: proto.String(callstats.StatDuration), Metric: []*dto.Metric{{
			Label: labels, Histogram: &dto.Histogram{SampleCount: &s.calls, SampleSum: proto.Float64(float64(s.calls) * 2000), Bucket: []*dto.Bucket{
				{UpperBound: proto.Float64(callstats.Bounds[1] * 1e6), CumulativeCount: proto.Uint64(0)}, {UpperBound: proto.Float64(callstats.Bounds[2] * 1e6), CumulativeCount: &s.calls},
			}},
		}}})
	}
	if err := e.stream.Send(m); err != nil {
		_, failed := e.stream.CloseAndRecv()
		e.t.Fatal(errors.Join(err, failed))
	}
}

func (n *node) envoy(name string) *envoy {
	pod := "shop/" + name + "-5f6b8-1"
	return &envoy{t: n.t, pod: pod, id: pod, started: time.Now()}
}

const get = "shop.v1.Cart/Get"

func TestReportIsJoinedWithWhatTheAgentKnows(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 3, 3}, series{"/shop.v1.Cart/Invented", "12", "", 2, 2}, series{"/" + get, "14", "UF", 1, 1})
	a.waitTotal(get, "OK", 3)
	report := a.Report()
	if len(report.Rows) != 2 {
		t.Fatalf("%+v", report.Rows)
	}
	r := report.Rows[0]
	if r.Caller != (callstats.Party{Namespace: "shop", Workload: "Deployment/web"}) || r.Callee != (callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Revision: "cart-5f6b8"}) {
		t.Errorf("from %+v to %+v", r.Caller, r.Callee)
	}
	if r.Latency.Count() != 4 || r.Latency.Buckets[2] != 4 || r.Latency.Seconds != 0.008 {
		t.Errorf("%+v", r.Latency)
	}
	if o := r.Outcomes; len(o) != 2 || o[0] != (callstats.Outcome{Status: "OK", Total: 3, Minute: 3}) || o[1] != (callstats.Outcome{Status: "UNAVAILABLE", Reason: "connection failed", ReasonCode: "connection_failed", Total: 1, Minute: 1}) {
		t.Errorf("%+v", o)
	}
	if other := report.Rows[1]; other.Method != "shop.v1.Cart/other" || other.Outcomes[0].Total != 2 {
		t.Errorf("%+v", other)
	}
}

func TestTotalsAreRightOverRestarts(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 10, 10})
	e.flush(10*time.Second, series{"/" + get, "0", "", 25, 15})
	a.waitTotal(get, "OK", 25)
	a.stop()
	a = n.start()
	e.connect(a)
	e.flush(60*time.Second, series{"/" + get, "0", "", 40, 1}) // 14 calls were made while the agent was down
	a.waitTotal(get, "OK", 40)

	next := n.envoy("web") // the container restarts
	next.started = e.started.Add(time.Minute)
	next.connect(a)
	next.flush(5*time.Second, series{"/" + get, "0", "", 50, 50})
	a.waitTotal(get, "OK", 90)
	e.flush(65*time.Second, series{"/" + get, "0", "", 41, 1}) // the old Envoy's last flush arrives late
	a.waitTotal(get, "OK", 91)
}
