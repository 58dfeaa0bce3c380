package bootstrap_test

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// callAgent serves ADS and receives a sidecar's call metrics and access logs.
type callAgent struct {
	metricsservice.UnimplementedMetricsServiceServer
	accesslogservice.UnimplementedAccessLogServiceServer
	ads *ads.Server

	mu         sync.Mutex
	node       string
	counters   map[string]float64 // the last value by name and labels
	histograms map[string][]uint64
	log        []*accesslogv3.HTTPAccessLogEntry
	size       int // size of the last metrics message, excluding the node
}

func newCallAgent(t *testing.T, l net.Listener, opts ...grpc.ServerOption) *callAgent {
	t.Helper()
	a := &callAgent{counters: map[string]float64{}, histograms: map[string][]uint64{}}
	offer, err := resources.ModuleOffer()
	if err != nil {
		t.Fatal(err)
	}
	module := &ads.Module{Offer: offer, Without: resources.WithoutModule}
	a.ads = ads.New(ads.Options{View: func(c ads.ClientInfo) (ads.View, error) {
		client, err := resources.ParseClient(c.Node)
		return ads.View{Scopes: client.Scopes(), Module: module}, err
	}})
	s := ads.NewGRPCServer(a.ads, opts...)
	metricsservice.RegisterMetricsServiceServer(s, a)
	accesslogservice.RegisterAccessLogServiceServer(s, a)
	done := make(chan struct{})
	go func() { _ = s.Serve(l); close(done) }()
	t.Cleanup(func() { s.Stop(); <-done })
	return a
}

func (a *callAgent) StreamMetrics(s metricsservice.MetricsService_StreamMetricsServer) error {
	for {
		m, err := s.Recv()
		if err != nil {
			return err
		}
		a.mu.Lock()
		a.size = proto.Size(m) - proto.Size(m.GetIdentifier())
		a.node = max(a.node, m.GetIdentifier().GetNode().GetId())
		for _, f := range m.GetEnvoyMetrics() {
			one := f.GetMetric()[0]
			labels := []string{f.GetName()}
			for _, l := range one.GetLabel() {
				labels = append(labels, l.GetName()+"="+l.GetValue())
			}
			key := strings.Join(labels, " ")
			if h := one.GetHistogram(); h != nil && !strings.HasPrefix(key, "calls.") {
				a.histograms[key] = nil
			} else if h.GetSampleCount() > 0 {
				a.histograms[key] = nil
				for i, b := range h.GetBucket() {
					unit := map[bool]time.Duration{true: callstats.DurationUnit, false: callstats.DurationCutUnit}[f.GetName() == callstats.StatDuration]
					if got := b.GetUpperBound() * unit.Seconds(); got < callstats.Bounds[i]*0.999 || got > callstats.Bounds[i]*1.001 {
						a.histograms["another bucket: "+key] = nil
					}
					a.histograms[key] = append(a.histograms[key], b.GetCumulativeCount())
				}
			} else if h == nil {
				a.counters[key] = one.GetCounter().GetValue() + one.GetGauge().GetValue()
			}
		}
		a.mu.Unlock()
	}
}

func (a *callAgent) StreamAccessLogs(s accesslogservice.AccessLogService_StreamAccessLogsServer) error {
	for {
		m, err := s.Recv()
		if err != nil {
			return err
		}
		a.mu.Lock()
		a.log = append(a.log, m.GetHttpLogs().GetLogEntry()...)
		a.mu.Unlock()
	}
}

// waitLogged waits for a call with the path in the log, and returns the paths of all that were logged so far.
func (a *callAgent) waitLogged(t *testing.T, path string) (paths []string, entry *accesslogv3.HTTPAccessLogEntry) {
	t.Helper()
	rig.Eventually(t, 20*time.Second, func() error {
		a.mu.Lock()
		defer a.mu.Unlock()
		paths, entry = nil, nil
		for _, e := range a.log {
			paths = append(paths, e.GetRequest().GetPath())
			if e.GetRequest().GetPath() == path {
				entry = e
			}
		}
		if entry == nil {
			return fmt.Errorf("no call %s in the log: %q", path, paths)
		}
		return nil
	})
	return paths, entry
}

func (a *callAgent) sample(t *testing.T, percent int) {
	t.Helper()
	id := resources.RuntimeID("prod", "caller")
	values := map[string]*structpb.Value{callstats.RuntimeTap: structpb.NewNumberValue(float64(percent))}
	r, err := xds.NewResource(id, &runtimev3.Runtime{Name: id.Name, Layer: &structpb.Struct{Fields: values}})
	if err != nil {
		t.Fatal(err)
	}
	a.ads.Publish(xds.Update{Set: []*xds.Resource{r}})
}

// startReporting publishes the resources of the directory and runs an Envoy, which reports its calls to the returned agent.
func startReporting(t *testing.T, w *sidecar, byTLS bool, stats string) (*callAgent, *rig.Envoy) {
	t.Helper()
	o := bootstrap.Options{NodeID: "prod/caller", Clusters: "all", Stats: stats, ADSSocket: w.dir + "/ads.sock", AdminSocket: w.dir + "/admin.sock"}
	network, address, opts := "unix", o.ADSSocket, []grpc.ServerOption(nil)
	if byTLS {
		o.AgentAddress = "127.0.0.10"
		ca := rig.NewAuthority(t)
		certificate := ca.Issue(t, []netip.Addr{netip.MustParseAddr(o.AgentAddress)})
		network, address = "tcp", net.JoinHostPort(o.AgentAddress, fmt.Sprint(protocol.AgentPort))
		opts = append(opts, grpc.Creds(credentials.NewServerTLSFromCert(certificate)))
		files := map[string][]byte{bootstrap.TokenFile: []byte("token")}
		for name, text := range protocol.BundleData(ca.PEM) {
			files[name] = []byte(text)
		}
		rig.ProjectVolume(t, w.dir, files)
	}
	l, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	agent := newCallAgent(t, l, opts...)
	agent.ads.Publish(xds.Update{Set: w.updates()})
	agent.sample(t, 0)
	agent.ads.SetReady()

	config, err := bootstrap.Envoy(o)
	if err != nil {
		t.Fatal(err)
	}
	e := rig.StartEnvoy(t, string(config), rig.EnvoyOptions{})
	e.WaitReady(t, 20*time.Second)
	return agent, e
}
