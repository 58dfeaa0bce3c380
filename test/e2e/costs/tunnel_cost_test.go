//go:build integration

package costs_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// transferPort is the port of the TCP server behind a tunnel.
const transferPort = 7000

// TestTunnelCost measures a TCP connection through several setups in alternation, like [TestCost].
//
//	tunnel             two sidecars in strict mode; the caller dials the server's pod IP
//	pair, pair-again   two minimal Envoys with the same tunnel: HTTP/2 CONNECT over mTLS, with Envoy's defaults
//	pair-window        the same with a stream window of 1 MiB
func TestTunnelCost(t *testing.T) {
	compareWays(t, func(n *testbed.TLSNode) []measurer {
		return []measurer{
			sidecarTunnel(n), staticTunnel(n, "pair", "{}"), staticTunnel(n, "pair-again", "{}"),
			staticTunnel(n, "pair-window", "{initial_stream_window_size: 1048576}"),
		}
	})
}

// tunnelWay is one connection through two Envoys.
type tunnelWay struct {
	name   string
	conn   net.Conn
	envoys []*harness.Envoy
}

// measure samples the round trip time of small messages in microseconds, the throughput of each direction in MB/s, and
// the CPU time of the transfers in microseconds per MB.
func (w *tunnelWay) measure(t *testing.T, samples figures) {
	const roundTrips, small, large = 100, 64, 16_000_000
	timed := func(up, down int64) time.Duration {
		began := time.Now()
		if err := transfer(w.conn, up, down); err != nil {
			t.Fatalf("%s: %v", w.name, err)
		}
		return time.Since(began)
	}
	for range roundTrips {
		samples.add(w.name, "p50", float64(timed(small, small).Microseconds()))
	}
	before := envoyCPU(t, w.envoys...)
	samples.add(w.name, "upload", large/1e6/timed(large, small).Seconds())
	samples.add(w.name, "download", large/1e6/timed(small, large).Seconds())
	samples.add(w.name, "cpu", float64((envoyCPU(t, w.envoys...)-before).Microseconds())/(2*large/1e6))
}

// filler is the content of all transfers.
var filler = make([]byte, 256<<10)

// transfer sends the sizes of a request and its response, then the request, and reads the response.
func transfer(conn net.Conn, up, down int64) error {
	if err := conn.SetDeadline(time.Now().Add(testbed.Timeout)); err != nil {
		return err
	}
	sizes := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(up)), uint64(down))
	if err := send(conn, sizes, up); err != nil {
		return err
	}
	return receive(conn, down)
}

// send writes the header and size more bytes. A small message takes one system call.
func send(conn net.Conn, header []byte, size int64) error {
	buffers := net.Buffers{header}
	for ; size > 0; size -= int64(len(filler)) {
		buffers = append(buffers, filler[:min(size, int64(len(filler)))])
	}
	_, err := buffers.WriteTo(conn)
	return err
}

// receive discards size bytes. io.Discard reads in small pieces, which would make this process the bottleneck.
func receive(conn net.Conn, size int64) error {
	buffer := make([]byte, min(size, int64(len(filler))))
	for size > 0 {
		n, err := conn.Read(buffer[:min(size, int64(len(buffer)))])
		if err != nil {
			return err
		}
		size -= int64(n)
	}
	return nil
}

// startTransferServer starts a ready pod that answers each [transfer].
func startTransferServer(n *testbed.TLSNode, name, mode string) *testbed.TLSPod {
	p := n.NewPod(name+"-1-server", mode, func(pod *corev1.Pod) {
		pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "data", ContainerPort: transferPort}}
	})
	listenForTransfers(n.T, p)
	return p.SetReady()
}

func listenForTransfers(t *testing.T, p *testbed.TLSPod) {
	l := rig.Listen(t, p.Network, fmt.Sprint(":", transferPort))
	var running sync.WaitGroup
	t.Cleanup(running.Wait) // after the Envoys have stopped
	t.Cleanup(func() { l.Close() })
	running.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			running.Go(func() { serveTransfers(conn) })
		}
	})
}

func serveTransfers(conn net.Conn) {
	defer conn.Close()
	for sizes := make([]byte, 16); ; {
		if _, err := io.ReadFull(conn, sizes); err != nil {
			return
		}
		up, down := int64(binary.BigEndian.Uint64(sizes)), int64(binary.BigEndian.Uint64(sizes[8:]))
		if receive(conn, up) != nil || send(conn, nil, down) != nil {
			return
		}
	}
}

// connect opens the way's connection. It retries until the tunnel is configured.
func (w *tunnelWay) connect(t *testing.T, caller *testbed.TLSPod, addr string) {
	rig.Eventually(t, testbed.Timeout, func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // a strict pod drops plaintext
		defer cancel()
		if w.conn, err = caller.Network.Dial(ctx, "tcp", addr); err != nil {
			return err
		}
		if err = transfer(w.conn, 1, 1); err == nil && !isTunneling(t, w.envoys[0]) {
			err = errors.New("the connection bypasses the tunnel")
		}
		if err != nil {
			w.conn.Close()
		}
		return err
	})
	t.Cleanup(func() { w.conn.Close() })
}

// isTunneling reports whether an Envoy has one open stream to the mTLS port of another.
func isTunneling(t *testing.T, e *harness.Envoy) bool {
	return strings.Contains(e.Admin(t, "/clusters"), fmt.Sprintf(":%d::rq_active::1\n", mtls.Port))
}

func sidecarTunnel(n *testbed.TLSNode) *tunnelWay {
	server := startTransferServer(n, "tunnel", mtls.Strict).StartSidecar()
	caller := n.NewPod("webtunnel-1-a", mtls.Strict).StartSidecar()
	w := &tunnelWay{name: "tunnel", envoys: []*harness.Envoy{caller.Sidecar.Envoy, server.Sidecar.Envoy}}
	w.connect(n.T, caller, fmt.Sprint(server.IP, ":", transferPort))
	return w
}

func staticTunnel(n *testbed.TLSNode, name, http2Options string) *tunnelWay {
	server, caller := startTransferServer(n, name, mtls.Disabled), n.NewPod("web"+name+"-1-a", mtls.Disabled)
	certificate, key := selfSigned(n.T)
	w := &tunnelWay{name: name}
	start := func(p *testbed.TLSPod, template, tlsContext string) {
		admin := filepath.Join(filepath.Dir(n.AdminSocket), p.Pod.Name)
		config := fmt.Sprintf(template, admin, fmt.Sprintf(minimalTLS, tlsContext, certificate, key), server.IP, http2Options)
		e := harness.StartEnvoy(n.T, config, harness.EnvoyOptions{Network: p.Network})
		e.WaitReady(n.T, testbed.Timeout)
		w.envoys = append(w.envoys, e)
	}
	start(caller, tunnelEntrance, "UpstreamTlsContext")
	start(server, tunnelExit, serverContext)
	w.connect(n.T, caller, "127.0.0.1:15003")
	return w
}

const tunnelEntrance = `
admin: {address: {pipe: {path: %[1]q}}}
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: 15003}}
    filter_chains:
    - filters:
      - name: tcp
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          stat_prefix: tunnel
          cluster: next
          tunneling_config: {hostname: "pod:1"}
  clusters:
  - name: next
    load_assignment:
      cluster_name: next
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: %[3]s, port_value: 15008}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: %[4]s}
    %[2]s
`

const tunnelExit = `
admin: {address: {pipe: {path: %[1]q}}}
static_resources:
  listeners:
  - address: {socket_address: {address: 0.0.0.0, port_value: 15008}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: tunnel
          http2_protocol_options: %[4]s
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - match: {connect_matcher: {}}
                route: {cluster: next, timeout: 0s, upgrade_configs: [{upgrade_type: CONNECT, connect_config: {}}]}
          http_filters:
          - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
      %[2]s
  clusters:
  - name: next
    load_assignment:
      cluster_name: next
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: %[3]s, port_value: 7000}}}}]}]
`
