//go:build integration

package costs_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

var (
	costBlocks = flag.Int("cost-blocks", 1, "how often TestCost and TestTunnelCost start new Envoys")
	costRounds = flag.Int("cost-rounds", 1, "rounds of calls in each block")
	costFile   = flag.String("cost-file", "", "where the cost tests write their figures, for make bench")
)

// way is one proxy setup between a caller and a server.
type way struct {
	name, service string
	conn          *grpc.ClientConn
	server        *testbed.TLSPod
	envoys        []*harness.Envoy
}

// TestCost measures calls through several setups in alternation. Each block starts new processes, because a process's
// memory layout biases its results for its whole lifetime. Without flags, the test only checks that all setups work.
//
//	tls                      two sidecars in strict mode, with call metrics on both sides
//	plaintext                one sidecar
//	limited                  the same, with the HTTP/2 codec for servers that have a low stream limit
//	pair, pair-again         two minimal Envoys with mTLS: a listener, a route and a static cluster each
//	minimal, minimal-again   one such Envoy, in plaintext
//	direct                   no proxy, in plaintext
func TestCost(t *testing.T) {
	compareWays(t, func(n *testbed.TLSNode) []measurer {
		ways := []*way{
			sidecarWay(n, "tls", mtls.Strict), sidecarWay(n, "plaintext", mtls.Disabled),
			sidecarWay(n, "limited", mtls.Disabled, limitStreams),
			staticWay(n, "pair", true), staticWay(n, "pair-again", true),
			staticWay(n, "minimal", false), staticWay(n, "minimal-again", false),
			directWay(n),
		}
		var all []measurer
		for _, w := range ways {
			testbed.WaitAnsweredBy(n.T, w.conn, w.service, w.name+"-1-server")
			all = append(all, w)
		}
		for _, w := range ways[:3] {
			if clusters := w.envoys[len(w.envoys)-1].Admin(n.T, "/clusters"); !strings.Contains(clusters, sharedSuffix+"::") {
				n.T.Fatalf("%s: the calls do not use a shared cluster:\n%s", w.name, clusters)
			}
		}
		if !strings.Contains(ways[2].envoys[0].Admin(n.T, "/config_dump"), `"use_oghttp2_codec": true`) {
			n.T.Fatal("limited: the sidecar uses the default codec")
		}
		return all
	})
}

// limitStreams sets the highest limit that changes the codec, so that all calls still share a connection.
func limitStreams(p *corev1.Pod) {
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.StreamsPerConnection, "99")
}

// sharedSuffix ends the name of the cluster for all gRPC calls to a redirected destination.
const sharedSuffix = "/grpc.health.any"

// figures holds samples by the name WAY/FIGURE.
type figures map[string][]float64

func (f figures) add(way, figure string, value float64) {
	f[way+"/"+figure] = append(f[way+"/"+figure], value)
}

// measurer is a setup that adds one round of samples.
type measurer interface{ measure(*testing.T, figures) }

// compareWays measures the setups that start returns, in alternation, and writes the figures.
func compareWays(t *testing.T, start func(*testbed.TLSNode) []measurer) {
	samples := figures{}
	for block := range *costBlocks {
		t.Run(fmt.Sprint(block), func(t *testing.T) {
			ways := start(testbed.NewTLSNode(t, nil))
			for _, w := range ways {
				w.measure(t, figures{})
			}
			for round := range *costRounds {
				for i := range ways {
					ways[(round+i)%len(ways)].measure(t, samples)
				}
			}
		})
	}
	writeFigures(t, samples)
}

// writeFigures logs the median of each figure, and writes the medians to the file of -cost-file.
func writeFigures(t *testing.T, samples figures) {
	medians := map[string]float64{}
	for name, values := range samples {
		medians[name] = quantile(values, 0.5)
		if way, figure := filepath.Split(name); figure == "p50" {
			medians[way+"p99"] = quantile(values, 0.99)
		}
	}
	text, err := json.Marshal(medians)
	must(t, err)
	if t.Log(string(text)); *costFile != "" {
		must(t, os.WriteFile(*costFile, text, 0o644))
	}
}

func quantile(values []float64, q float64) float64 {
	return slices.Sorted(slices.Values(values))[int(q*float64(len(values)))]
}

// measure samples the latency of sequential calls and the CPU time of concurrent calls, in microseconds, and memory use
// in MB.
func (w *way) measure(t *testing.T, samples figures) {
	const single = 50
	for range single {
		began := time.Now()
		w.call(t)
		samples.add(w.name, "p50", float64(time.Since(began).Microseconds()))
	}
	samples.add(w.name, "cpu", w.cpuPerCall(t))
	kB := 0
	for _, e := range w.envoys {
		kB += testbed.ProcStatus(t, e.Pid(), "RssAnon")
	}
	samples.add(w.name, "memory", float64(kB)*1024/1e6)
}

func (w *way) call(t *testing.T) {
	if _, err := testbed.Call(t, w.conn, w.service); err != nil {
		t.Errorf("%s: %v", w.name, err)
	}
}

// download and upload return the rate of one bulk transfer, in MB/s.
func (w *way) download(t *testing.T) float64 { return mtlsfixture.Throughput(t, w.conn, false) }
func (w *way) upload(t *testing.T) float64   { return mtlsfixture.Throughput(t, w.conn, true) }

// cpuPerCall makes concurrent calls, and returns the CPU time of the Envoys in microseconds per call.
func (w *way) cpuPerCall(t *testing.T) float64 { return w.cpuPer(t, func() { w.call(t) }) }

func (w *way) cpuPer(t *testing.T, call func()) float64 {
	const callers, each = 16, 20
	before := envoyCPU(t, w.envoys...)
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range each {
				call()
			}
		})
	}
	all.Wait()
	return float64((envoyCPU(t, w.envoys...) - before).Microseconds()) / (callers * each)
}

func envoyCPU(t *testing.T, envoys ...*harness.Envoy) (sum time.Duration) {
	for _, e := range envoys {
		sum += rig.CPUTime(t, e.Pid())
	}
	return sum
}

func sidecarWay(n *testbed.TLSNode, name, mode string, serverEdits ...func(*corev1.Pod)) *way {
	server := n.NewPod(name+"-1-server", mode, serverEdits...)
	w := &way{name: name, service: "shop.v1." + name, server: server}
	if mode != mtls.Disabled {
		w.envoys = append(w.envoys, server.StartSidecar().Sidecar.Envoy)
	}
	address := n.AddService(name, server.Serve(w.service))
	caller := n.NewPod("web"+name+"-1-a", mode).StartSidecar()
	w.conn, w.envoys = caller.Dial(address), append(w.envoys, caller.Sidecar.Envoy)
	return w
}

func directWay(n *testbed.TLSNode) *way {
	server := n.NewPod("direct-1-server", mtls.Disabled).Serve(cartService)
	conn := n.NewPod("webdirect-1-a", mtls.Disabled).Dial(server.IP + ":50051")
	return &way{name: "direct", service: cartService, server: server, conn: conn}
}

func staticWay(n *testbed.TLSNode, name string, withTLS bool) *way {
	server, caller := n.NewPod(name+"-1-server", mtls.Disabled).Serve(cartService), n.NewPod("web"+name+"-1-a", mtls.Disabled)
	w := &way{name: name, service: cartService, server: server, conn: caller.Dial("127.0.0.1:15008")}
	start := func(p *testbed.TLSPod, toPort int, downstream, upstream string) {
		admin := filepath.Join(filepath.Dir(n.AdminSocket), p.Pod.Name)
		config := fmt.Sprintf(minimalEnvoy, admin, downstream, server.IP, toPort, upstream)
		w.envoys = append(w.envoys, harness.StartEnvoy(n.T, config, harness.EnvoyOptions{Network: p.Network}))
	}
	if !withTLS {
		start(caller, 50051, "", "")
		return w
	}
	certificate, key := selfSigned(n.T)
	start(server, 50051, fmt.Sprintf(minimalTLS, serverContext, certificate, key), "")
	start(caller, mtls.Port, "", fmt.Sprintf(minimalTLS, "UpstreamTlsContext", certificate, key))
	return w
}

// selfSigned returns a certificate with the names of a workload, and its key, in PEM.
func selfSigned(t *testing.T) (certificate, key []byte) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	id := mtls.Identity{Namespace: "shop", Workload: "web", ServiceAccount: "web"}
	template := &x509.Certificate{
		NotAfter: time.Now().Add(time.Hour), NotBefore: time.Now().Add(-time.Hour), DNSNames: []string{id.WorkloadName()}, URIs: []*url.URL{id.URI()},
	}
	certificate, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(t, err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

const serverContext = "DownstreamTlsContext, require_client_certificate: true"

const minimalTLS = `transport_socket: {name: tls, typed_config: {"@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.%s,
          common_tls_context: {
            tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3},
            tls_certificates: [{certificate_chain: {inline_string: %[2]q}, private_key: {inline_string: %[3]q}}],
            validation_context: {trusted_ca: {inline_string: %[2]q}}}}}`

const minimalEnvoy = `
admin: {address: {pipe: {path: %q}}}
static_resources:
  listeners:
  - address: {socket_address: {address: 0.0.0.0, port_value: 15008}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: calls
          route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: next, timeout: 0s}}]}]}
          http_filters: [{name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}]
      %s
  clusters:
  - name: next
    load_assignment: {cluster_name: next, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: %s, port_value: %d}}}}]}]}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    %s
`
