//go:build integration

package costs_test

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// TestReleaseTunnelCost compares tunnels between strict pods with the latest release, like [TestReleaseCost]. Callers
// dial the server's pod IP, on a plain port and on a gRPC port. Times are in microseconds, and rates in MB/s.
func TestReleaseTunnelCost(t *testing.T) {
	sides := [2][]*tunnelPair{
		startTunnelSide(t, harness.Release(t, tools.LatestRelease)),
		startTunnelSide(t, testbed.Program),
	}
	samples := figures{}
	for _, measure := range []func(*tunnelPair, *testing.T) map[string]float64{
		(*tunnelPair).measureTCP, (*tunnelPair).measureGRPC, (*tunnelPair).measureConnect,
	} {
		comparePairs(samples, func(side, pair int) map[string]float64 { return measure(sides[side][pair], t) })
	}
	writeFigures(t, samples)
}

// tunnelPair is a caller with open tunnels to its own server.
type tunnelPair struct {
	node    *testbed.TLSNode
	caller  *testbed.TLSPod
	address string // of the plain port
	tcp     net.Conn
	grpc    way
	envoys  []*harness.Envoy
}

// startTunnelSide starts a node on which a binary is the agent and generates the bootstraps.
func startTunnelSide(t *testing.T, program string) (pairs []*tunnelPair) {
	n := testbed.NewTLSNode(t, nil)
	n.AgentProgram = program
	n.RestartAgent()
	for i := range *costSidecars {
		server := n.NewPod(fmt.Sprint("cart-1-", i), mtls.Strict, withBootstrapVersion, func(pod *corev1.Pod) {
			app := &pod.Spec.Containers[0]
			app.Ports = append(app.Ports, corev1.ContainerPort{Name: "data", ContainerPort: transferPort})
		})
		listenForTransfers(t, server)
		p := &tunnelPair{node: n, caller: n.NewPod(fmt.Sprint("web-1-", i), mtls.Strict, withBootstrapVersion)}
		p.envoys = []*harness.Envoy{startBootstrappedWithTLS(n, p.caller), startBootstrappedWithTLS(n, server)}
		server.Serve(cartService, mtlsfixture.BulkStreams)

		p.address = fmt.Sprint(server.IP, ":", transferPort)
		p.caller.WaitRedirected(p.address)
		rig.Eventually(t, testbed.Timeout, func() (err error) {
			p.tcp, err = p.connect(t)
			return err
		})
		t.Cleanup(func() { p.tcp.Close() })
		p.grpc = way{name: program, service: cartService, conn: p.caller.Dial(server.IP + ":50051")}
		testbed.WaitAnsweredBy(t, p.grpc.conn, cartService, server.Pod.Name)
		if clusters := p.envoys[0].Admin(t, "/clusters"); !rawTunnelInUse.MatchString(clusters) {
			t.Fatalf("%s uses no raw tunnel", program)
		}
		pairs = append(pairs, p)
	}
	return pairs
}

var rawTunnelInUse = regexp.MustCompile(`/raw::\S+:15008::cx_active::[1-9]`)

// withBootstrapVersion gives a pod's sidecar the part of its arguments from which the release reads that it accepts raw
// tunnels. The release would otherwise use CONNECT.
func withBootstrapVersion(pod *corev1.Pod) {
	sidecar := &pod.Spec.Containers[len(pod.Spec.Containers)-1]
	sidecar.Args = []string{fmt.Sprintf(`{%q:"%d"}`, bootstrapversion.MetadataKey, bootstrapversion.Latest)}
}

// startBootstrappedWithTLS is [startBootstrapped] for a pod with mTLS.
func startBootstrappedWithTLS(n *testbed.TLSNode, p *testbed.TLSPod) *harness.Envoy {
	t := n.T
	dir, err := os.MkdirTemp("", "fp-") // the sidecar's user cannot enter t.TempDir
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chown(dir, injection.UID, injection.UID))
	harness.ProjectVolume(t, dir, map[string][]byte{bootstrap.TokenFile: []byte(p.Token)})
	return startBootstrapped(n, p, "--tls-pod-uid", string(p.Pod.UID), "--token-dir", dir)
}

// connect opens a connection to the plain port, and waits for a first response.
func (p *tunnelPair) connect(t *testing.T) (net.Conn, error) {
	conn, err := p.caller.Network.Dial(t.Context(), "tcp", p.address)
	if err != nil {
		return nil, err
	}
	if err := transfer(conn, 1, 1); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// timeEach calls f repeatedly, and returns the durations in microseconds.
func timeEach(count int, f func()) []float64 {
	durations := make([]float64, count)
	for i := range durations {
		began := time.Now()
		f()
		durations[i] = 1e6 * time.Since(began).Seconds()
	}
	return durations
}

func (p *tunnelPair) measureTCP(t *testing.T) map[string]float64 {
	const small, large = 64, 32_000_000
	timed := func(count int, up, down int64) []float64 {
		return timeEach(count, func() { must(t, transfer(p.tcp, up, down)) })
	}
	latencies := timed(300, small, small)
	before := envoyCPU(t, p.envoys...)
	upload, download := timed(1, large, small)[0], timed(1, small, large)[0]
	cpu := envoyCPU(t, p.envoys...) - before
	return map[string]float64{
		"tcp-p50":      quantile(latencies, 0.5),
		"tcp-p99":      quantile(latencies, 0.99),
		"tcp-upload":   large / upload,
		"tcp-download": large / download,
		"tcp-cpu":      1000 * cpu.Seconds() * 1e9 / (2 * large), // milliseconds per GB
	}
}

func (p *tunnelPair) measureGRPC(t *testing.T) map[string]float64 {
	latencies := timeEach(300, func() { p.grpc.call(t) })
	return map[string]float64{
		"grpc-p50":      quantile(latencies, 0.5),
		"grpc-p99":      quantile(latencies, 0.99),
		"grpc-upload":   p.grpc.upload(t),
		"grpc-download": p.grpc.download(t),
	}
}

// measureConnect returns the time until a new connection's first response, and the CPU time of both sidecars.
func (p *tunnelPair) measureConnect(t *testing.T) map[string]float64 {
	const connections = 30
	p.node.Enter()
	before := envoyCPU(t, p.envoys...)
	durations := timeEach(connections, func() {
		conn, err := p.connect(t)
		must(t, err)
		conn.Close()
	})
	return map[string]float64{
		"connect-p50": quantile(durations, 0.5),
		"connect-cpu": float64((envoyCPU(t, p.envoys...) - before).Microseconds()) / connections,
	}
}
