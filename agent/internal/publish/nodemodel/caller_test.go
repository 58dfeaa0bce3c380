//go:build integration

package nodemodel_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// caller stands in for the Envoy of a pod that makes calls. Like Envoy, it requests a cluster only once, never
// unsubscribes, and reports cumulative counters.
type caller struct {
	node    *node
	pod     *fakecluster.Pod
	peer    peer
	conn    *grpc.ClientConn
	started time.Time
	stop    func()
	metrics metricsservice.MetricsService_StreamMetricsClient
	totals  map[callstats.CallTag]float64

	// mu guards the fields below, and sending on the stream.
	mu         sync.Mutex
	stream     discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesClient
	subscribed map[xds.Type]map[string]bool
	held       map[xds.Type]map[string]*discovery.Resource
}

// connect starts the sidecar of a pod.
func (n *node) connect(p *fakecluster.Pod) *caller {
	n.networks++
	c := &caller{node: n, pod: p, started: time.Now(), totals: map[callstats.CallTag]float64{}}
	c.peer = peer{p.Namespace, p.Name, fakecluster.UID(p.Namespace, p.Name), n.networks, netip.MustParseAddr(p.IP)}
	c.held = map[xds.Type]map[string]*discovery.Resource{xds.Cluster: {}, xds.Endpoint: {}, xds.Route: {}, xds.Secret: {}}
	c.subscribed = map[xds.Type]map[string]bool{
		xds.Cluster:  {"*": true},
		xds.Endpoint: {},
		xds.Route:    {resources.RouteName: true, n.agent.publisher.Compiler().RedirectTable(): true},
		xds.Secret:   {"certificate": true},
	}
	n.kernel.assign(c.peer.addr)
	var err error
	c.conn, err = grpc.NewClient("passthrough:///agent",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return n.socket.dial(c.peer) }))
	if err != nil {
		n.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(n.t.Context(), "authorization", "Bearer "+c.peer.uid))
	var running sync.WaitGroup
	running.Go(func() {
		for notify.Sleep(ctx, step/10) {
			c.follow(ctx)
		}
	})
	c.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_ = c.conn.Close()
		n.kernel.release(c.peer.addr)
	})
	n.t.Cleanup(c.stop)
	time.Sleep(step)
	return c
}

// leave stops the sidecar and deletes its pod.
func (c *caller) leave() {
	c.stop()
	c.node.cluster.DeletePod(c.pod)
}

func (c *caller) xdsNode() *corev3.Node {
	n := (&sidecar{peer: c.peer}).node()
	if c.pod.TLS == "" {
		delete(n.Metadata.Fields, resources.MetaTLS)
	}
	return n
}

// follow serves one stream. If a Send fails, so does Recv.
func (c *caller) follow(ctx context.Context) {
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(c.conn).DeltaAggregatedResources(ctx)
	if err != nil {
		return
	}
	c.mu.Lock()
	c.stream = stream
	for _, kind := range slices.Sorted(maps.Keys(c.subscribed)) {
		versions := map[string]string{}
		for name, r := range c.held[kind] {
			versions[name] = r.GetVersion()
		}
		_ = stream.Send(&discovery.DeltaDiscoveryRequest{
			Node:                    c.xdsNode(),
			TypeUrl:                 kind.URL(),
			ResourceNamesSubscribe:  slices.Collect(maps.Keys(c.subscribed[kind])),
			InitialResourceVersions: versions,
		})
	}
	c.mu.Unlock()
	for r, err := stream.Recv(); err == nil; r, err = stream.Recv() {
		c.apply(r)
	}
}

func (c *caller) apply(response *discovery.DeltaDiscoveryResponse) {
	c.node.sentBytes.Add(int64(proto.Size(response)))
	c.node.sentResources.Add(int64(len(response.GetResources())))
	c.mu.Lock()
	defer c.mu.Unlock()
	kind, _ := xds.TypeOf(response.GetTypeUrl())
	for _, r := range response.GetResources() {
		c.held[kind][r.GetName()] = r
		if cluster := new(clusterv3.Cluster); r.GetResource().UnmarshalTo(cluster) == nil {
			c.subscribeLocked(xds.Endpoint, r.GetName(), cluster.GetType() == clusterv3.Cluster_EDS)
		}
	}
	for _, name := range response.GetRemovedResources() {
		if delete(c.held[kind], name); kind == xds.Cluster {
			c.subscribeLocked(xds.Endpoint, name, false)
		}
	}
	_ = c.stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: kind.URL(), ResponseNonce: response.GetNonce()})
}

func (c *caller) subscribeLocked(kind xds.Type, name string, on bool) {
	switch {
	case c.subscribed[kind][name] == on:
	case on:
		c.subscribed[kind][name] = true
		_ = c.stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: kind.URL(), ResourceNamesSubscribe: []string{name}})
	default:
		delete(c.subscribed[kind], name)
		delete(c.held[kind], name)
		_ = c.stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: kind.URL(), ResourceNamesUnsubscribe: []string{name}})
	}
}

// endpoints returns the sorted IP addresses of each cluster. The names have destinations in place of numbers.
func (c *caller) endpoints() map[string][]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := map[string][]string{}
	for name := range c.held[xds.Cluster] {
		number := clustername.Parse(name).Number
		to, _ := c.node.kernel.numbers.Destination(number)
		all[strings.Replace(name, number.String(), to.String(), 1)] = c.endpointsLocked(name)
	}
	return all
}

func (c *caller) endpointsLocked(cluster string) (ips []string) {
	var assignment endpointv3.ClusterLoadAssignment
	_ = c.held[xds.Endpoint][cluster].GetResource().UnmarshalTo(&assignment) // a placeholder has none
	for _, locality := range assignment.GetEndpoints() {
		for _, e := range locality.GetLbEndpoints() {
			ips = append(ips, e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
		}
	}
	slices.Sort(ips)
	return ips
}

// isLimited reports whether the route table keeps the sidecar from requesting clusters.
func (c *caller) isLimited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Contains(c.held[xds.Route][resources.RouteName].GetResource().GetValue(), []byte(`, "asking"`))
}

// request fails the test unless the clusters lead to a pod, or back to the sidecar's rules.
func (c *caller) request(to *fakecluster.Pod, clusters ...string) {
	c.node.t.Helper()
	isLimited := c.isLimited()
	c.mu.Lock()
	for _, name := range clusters {
		if c.held[xds.Cluster][name] == nil && !isLimited {
			c.subscribeLocked(xds.Cluster, name, true)
		}
	}
	c.mu.Unlock()
	time.Sleep(step)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range clusters {
		isReentry := bytes.Contains(c.held[xds.Cluster][name].GetResource().GetValue(), []byte(callstats.ReentryOwner))
		if got := c.endpointsLocked(name); !isReentry && !slices.Contains(got, to.IP) {
			c.node.t.Fatalf("%s has the endpoints %v for %s, want %s; limited: %t", c.pod.Name, got, name, to.IP, isLimited)
		}
	}
}

const methods = 5

// call calls each method of a Service by its ClusterIP, and requests the clusters for its name and any route.
func (c *caller) call(s *fakecluster.Service) {
	c.node.t.Helper()
	time.Sleep(step)
	to, name := s.Pods[0], nodecache.Name{Namespace: s.Namespace, Name: s.Name}
	clusters := []string{
		resources.RedirectedCluster(c.node.numberOf(s.Address()), clustername.SharedService),
		clustername.ForAuthority(s.Authority(), fakecluster.GRPCService).Name,
	}
	if len(c.node.agent.directory.RoutesOf(name)) > 0 {
		clusters = append(clusters, clustername.Backend{Service: name, Port: fakecluster.GRPCPort}.String())
	}
	c.request(to, clusters...)
	for m := range methods {
		path := fmt.Sprint("/", fakecluster.GRPCService, "/M", m)
		c.totals[callstats.CallTag{Code: "0", Flags: "-", Owner: s.Namespace + "/" + to.Owner, Cluster: clusters[0], Path: path}]++
	}
	c.flush()
}

// dialPod opens a tunnel to a pod's IP address, if the caller has mTLS.
func (c *caller) dialPod(to *fakecluster.Pod) {
	if c.pod.TLS != "" {
		c.request(to, clustername.TunnelPrefix+c.node.numberOf(fmt.Sprint(to.IP, ":", fakecluster.GRPCPort)).String())
	}
}

// flush reports the counters.
func (c *caller) flush() {
	time.Sleep(callstats.FlushInterval)
	uptime := &dto.Metric{Gauge: &dto.Gauge{Value: new(time.Since(c.started).Seconds())}, TimestampMs: new(time.Now().UnixMilli())}
	m := &metricsservice.StreamMetricsMessage{EnvoyMetrics: []*dto.MetricFamily{{Name: new(callstats.StatUptime), Metric: []*dto.Metric{uptime}}}}
	for tag, total := range c.totals {
		m.EnvoyMetrics = append(m.EnvoyMetrics, &dto.MetricFamily{Name: new(callstats.StatTotal), Metric: []*dto.Metric{{
			Label:   []*dto.LabelPair{{Name: new(callstats.TagCall), Value: new(tag.String())}},
			Counter: &dto.Counter{Value: &total},
		}}})
	}
	var err error
	if c.metrics == nil {
		m.Identifier = &metricsservice.StreamMetricsMessage_Identifier{Node: &corev3.Node{Id: c.xdsNode().GetId()}}
		c.metrics, err = metricsservice.NewMetricsServiceClient(c.conn).StreamMetrics(c.node.t.Context())
	}
	if err == nil {
		err = c.metrics.Send(m)
	}
	if err != nil {
		c.node.t.Fatal(err)
	}
	time.Sleep(step)
}
