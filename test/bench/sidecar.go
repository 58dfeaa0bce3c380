package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// sidecars measures call latency and memory for Envoys that load clusters on demand.
//
//   - Later calls, and calls to unknown services, alternate with the same calls through a statically configured Envoy.
//   - First calls are compared with an Envoy that receives all clusters over xDS. So is the ratio of the memory at
//     10,000 services to the memory at 100.
//   - Calls that the agent responds to are measured with and without another client calling unknown services.
var sidecars = benchmark{names: []string{
	"sidecar/later-call", "sidecar/first-call", "sidecar/unknown-first-call", "sidecar/unknown-later-call",
	"sidecar/invented-names/other-client", "sidecar/rss-10k-services",
}, run: runSidecars}

const (
	// calledServices is the number of services that receive calls.
	calledServices = 50
	// unknownServices is the number of unknown services that are called. More would change the sidecar's route table.
	unknownServices = 30
)

// callTimes has the durations of calls.
type callTimes struct{ first, later, unknownFirst, unknownLater, flooded []time.Duration }

func runSidecars(ctx context.Context, r *runner) ([]result, error) {
	small, large, rounds := 100, 10_000, 2000
	if r.short {
		small, large, rounds = 100, 2_000, 300
	}
	server, err := demo.StartSample("bench", "127.0.0.1:0", serviceNames(calledServices))
	if err != nil {
		return nil, err
	}
	defer server.Stop()
	var memory, baselineMemory [2]float64 // by number of services
	var onDemand, baseline callTimes
	for size, services := range []int{small, large} {
		n := &sidecarNode{r: r, dir: filepath.Join(r.dir, fmt.Sprintf("sidecar-%d", services)), server: server}
		if err := n.start(ctx, services); err != nil {
			return nil, err
		}
		calls := rounds
		if services == small {
			calls = calledServices // only the memory is a result
		}
		if memory[size], onDemand, baseline, err = n.measureOnDemand(ctx, calls); err == nil {
			baselineMemory[size], baseline.first, err = n.measureAllClusters(ctx)
		}
		n.agent.stop()
		if err != nil {
			return nil, fmt.Errorf("%d services: %w", services, err)
		}
		r.progress("sidecar: %d services: on demand %.1f MB, first call %v, later %v, unknown %v and %v; all clusters %.1f MB, first call %v; static: later call %v, unknown %v",
			services, memory[size], median(onDemand.first), median(onDemand.later), median(onDemand.unknownFirst), median(onDemand.unknownLater),
			baselineMemory[size], median(baseline.first), median(baseline.later), median(baseline.unknownLater))
	}
	return []result{
		compareMedians("sidecar/later-call", onDemand.later, baseline.later),
		compareMedians("sidecar/first-call", onDemand.first, baseline.first),
		compareMedians("sidecar/unknown-first-call", onDemand.unknownFirst, baseline.unknownLater),
		compareMedians("sidecar/unknown-later-call", onDemand.unknownLater, baseline.unknownLater),
		compareMedians("sidecar/invented-names/other-client", onDemand.flooded, baseline.flooded),
		newResult("sidecar/rss-10k-services", "x", memory[1]/memory[0], baselineMemory[1]/baselineMemory[0]),
	}, nil
}

func serviceNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("company.team%d.v1.Service%05d", i%100, i)
	}
	return names
}

// sidecarNode is a node with an agent that has many services, and with Envoys.
type sidecarNode struct {
	r      *runner
	dir    string
	server *demo.Sample // serves all services that are called
	port   int          // the egress port
	agent  *process
}

// start starts an agent with a file of pods. Each pod declares its services; a service that is not
// called has five endpoints.
func (s *sidecarNode) start(ctx context.Context, services int) error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	var err error
	if s.port, err = freePort(); err != nil {
		return err
	}
	var pods strings.Builder
	names := serviceNames(services)
	// As in a real cluster, only a few pods are on the agent's node.
	pods.WriteString(podManifest("n1", "called", "called-0", s.server.IP(), s.server.Port(), strings.Join(names[:calledServices], ",")))
	for i, name := range names[calledServices:] {
		for e := range 5 {
			pods.WriteString(podManifest(fmt.Sprintf("n%d", 2+i*5/100), fmt.Sprintf("w%d", i), fmt.Sprintf("w%d-%d", i, e), fmt.Sprintf("10.%d.%d.%d", 1+e, i>>8, i&255), 50051, name))
		}
	}
	file := filepath.Join(s.dir, "pods.yaml")
	if err := os.WriteFile(file, []byte(pods.String()), 0o644); err != nil {
		return err
	}
	s.agent, err = s.r.startAgent(ctx, s.dir, "--node-name", "n1", "--source", "file:"+file,
		"--http-address", "", "--peer-address", "", "--state-dir", "", "--egress-port", fmt.Sprint(s.port))
	return err
}

// podManifest returns a Ready pod that declares its services.
func podManifest(node, workload, name, addr string, port int, services string) string {
	return fmt.Sprintf(`---
{"apiVersion":"v1","kind":"Pod","metadata":{"namespace":"prod","name":%q,"uid":%q,"annotations":{"fingerpost.dev/services":%q},"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":%q,"uid":%q,"controller":true}]},
"spec":{"nodeName":%q,"containers":[{"name":"app","image":"app"}]},"status":{"phase":"Running","podIP":%q,"podIPs":[{"ip":%q}],"conditions":[{"type":"Ready","status":"True"}]}}
`, name, "uid-"+name, fmt.Sprintf("%d=%s", port, services), workload, "uid-"+workload, node, addr, addr)
}

// startSidecar starts an Envoy that the agent configures. It returns the memory of the Envoy before
// its first call.
func (s *sidecarNode) startSidecar(ctx context.Context, clusters string) (*sidecar, float64, error) {
	socket := rig.SocketsIn(s.dir).ADS
	conf, err := bootstrap.Envoy(bootstrap.Options{ADSSocket: socket, NodeID: "prod/bench", Clusters: clusters})
	if err != nil {
		return nil, 0, err
	}
	e, err := s.startEnvoy(ctx, clusters, conf, s.port)
	if err != nil {
		return nil, 0, err
	}
	memory, err := e.memoryAfter(ctx, 6*time.Second) // after the first flush of statistics
	if err != nil {
		e.close()
		return nil, 0, err
	}
	return e, memory.now, nil
}

// measureOnDemand measures an Envoy with clusters on demand, and one with a static configuration.
func (s *sidecarNode) measureOnDemand(ctx context.Context, rounds int) (memory float64, onDemand, static callTimes, err error) {
	e, memory, err := s.startSidecar(ctx, "on-demand")
	if err != nil {
		return 0, onDemand, static, err
	}
	defer e.close()
	port, err := freePort()
	if err != nil {
		return 0, onDemand, static, err
	}
	withStatic, err := s.startEnvoy(ctx, "static", s.staticConfig(port), port)
	if err != nil {
		return 0, onDemand, static, err
	}
	defer withStatic.close()
	names := serviceNames(calledServices)
	if onDemand.first, err = e.callEach(ctx, names); err != nil {
		return 0, onDemand, static, err
	}
	if _, err = withStatic.callEach(ctx, names); err != nil {
		return 0, onDemand, static, err
	}
	for i := range rounds {
		for _, through := range []struct {
			*sidecar
			*callTimes
		}{{e, &onDemand}, {withStatic, &static}} {
			d, err := through.call(ctx, names[i%calledServices], codes.OK)
			if err != nil {
				return 0, onDemand, static, err
			}
			through.later = append(through.later, d)
			if d, err = through.call(ctx, unknownService(i), codes.Unimplemented); err != nil {
				return 0, onDemand, static, err
			}
			if i < unknownServices {
				through.unknownFirst = append(through.unknownFirst, d)
			} else {
				through.unknownLater = append(through.unknownLater, d)
			}
		}
	}
	// The baseline is the same sidecar without the other client.
	static.flooded, onDemand.flooded, err = s.measureFlooded(ctx, e, rounds)
	return memory, onDemand, static, err
}

func unknownService(i int) string {
	return fmt.Sprintf("company.invented.v1.Name%d", i%unknownServices)
}

// measureAllClusters measures an Envoy that has all clusters before the first call.
func (s *sidecarNode) measureAllClusters(ctx context.Context) (memory float64, first []time.Duration, err error) {
	e, memory, err := s.startSidecar(ctx, "all")
	if err != nil {
		return 0, nil, err
	}
	defer e.close()
	first, err = e.callEach(ctx, serviceNames(calledServices))
	return memory, first, err
}

// sidecar is an Envoy with a connection of an application.
type sidecar struct {
	*process
	name string
	conn *grpc.ClientConn
}

// startEnvoy starts an Envoy and returns when it is serving calls.
func (s *sidecarNode) startEnvoy(ctx context.Context, name string, conf []byte, port int) (*sidecar, error) {
	p, err := startEnvoy(ctx, s.dir, name, conf)
	if err != nil {
		return nil, err
	}
	e := &sidecar{process: p, name: name}
	if e.conn, err = grpc.NewClient(fmt.Sprintf("passthrough:127.0.0.1:%d", port), grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		p.stop()
		return nil, err
	}
	// Envoy refuses this path as soon as its listener works.
	if err := p.waitFor(ctx, func() bool {
		err := e.conn.Invoke(ctx, "/a/b/c", wrapperspb.String("x"), &emptypb.Empty{})
		return status.Code(err) != codes.Unavailable
	}); err != nil {
		e.close()
		return nil, err
	}
	return e, nil
}

func (e *sidecar) close() {
	_ = e.conn.Close()
	e.stop()
}

// call returns the duration of a call, and an error unless the call ends with the wanted code.
func (e *sidecar) call(ctx context.Context, service string, want codes.Code) (time.Duration, error) {
	began := time.Now()
	err := e.conn.Invoke(ctx, "/"+service+"/Say", wrapperspb.String("x"), &emptypb.Empty{})
	took := time.Since(began)
	if status.Code(err) != want {
		return 0, fmt.Errorf("%s: %s returned %v, want %v", e.name, service, err, want)
	}
	return took, nil
}

// callEach calls each service once.
func (e *sidecar) callEach(ctx context.Context, services []string) ([]time.Duration, error) {
	var all []time.Duration
	for _, name := range services {
		d, err := e.call(ctx, name, codes.OK)
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}

// staticConfig returns a configuration with a route and a cluster for each service. Calls of unknown
// services go to the server, which refuses them.
func (s *sidecarNode) staticConfig(port int) []byte {
	var routes, clusters strings.Builder
	for _, name := range serviceNames(calledServices) {
		fmt.Fprintf(&routes, `
              - match: {prefix: "/%s/"}
                route: {cluster: %q, timeout: 0s}`, name, name)
		fmt.Fprintf(&clusters, `
  - name: %q
    type: STATIC
    connect_timeout: 1s
    load_assignment:
      cluster_name: %q
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: %s, port_value: %d}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}`, name, name, s.server.IP(), s.server.Port())
	}
	return fmt.Appendf(nil, `
static_resources:
  listeners:
  - name: egress
    address: {socket_address: {address: 127.0.0.1, port_value: %d}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: egress
          stream_idle_timeout: 0s
          route_config:
            virtual_hosts:
            - name: egress
              domains: ["*"]
              routes:
              - match: {prefix: "/a/b/c"}
                direct_response: {status: 404}
%s
              - match: {prefix: "/"}
                route: {cluster: %q, timeout: 0s}
          http_filters:
          - name: envoy.filters.http.grpc_stats
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.grpc_stats.v3.FilterConfig, stats_for_all_methods: false}
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:%s
`, port, routes.String(), serviceNames(calledServices)[0], clusters.String())
}
