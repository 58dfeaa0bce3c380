//go:build integration

package mtls_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// rawCaller is an HTTP/2 connection to a sidecar that grants no flow control window.
type rawCaller struct {
	out     *bufio.Writer
	frames  *http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	stream  uint32 // the ID of the next stream
}

func newRawCaller(conn net.Conn) (*rawCaller, error) {
	c := &rawCaller{out: bufio.NewWriter(conn), stream: 1}
	c.frames, c.encoder = http2.NewFramer(c.out, bufio.NewReader(conn)), hpack.NewEncoder(&c.block)
	_, err := io.WriteString(c.out, http2.ClientPreface)
	err = errors.Join(err, c.frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize}))
	return c, errors.Join(err, c.frames.WriteSettingsAck(), c.sync())
}

// sync waits until the sidecar has processed everything that was sent.
func (c *rawCaller) sync() error {
	err := errors.Join(c.frames.WritePing(false, [8]byte{}), c.out.Flush())
	for err == nil {
		var frame http2.Frame
		if frame, err = c.frames.ReadFrame(); err == nil {
			if ping, ok := frame.(*http2.PingFrame); ok && ping.IsAck() {
				break
			}
		}
	}
	return err
}

// floodRequest describes the requests of a flood.
type floodRequest struct {
	contentType string
	kilobytes   int  // of headers, which compression reduces to a byte each
	unfinished  bool // the headers never end
	reset       bool
}

func (c *rawCaller) send(r floodRequest) (err error) {
	c.block.Reset()
	padding := slices.Repeat([]hpack.HeaderField{{Name: "padding", Value: strings.Repeat("x", 1000)}}, r.kilobytes)
	for _, f := range append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":authority", Value: "cart"},
		{Name: ":path", Value: "/" + cartService + "/Say"},
		{Name: "content-type", Value: r.contentType},
	}, padding...) {
		err = errors.Join(err, c.encoder.WriteField(f))
	}
	err = errors.Join(err, c.frames.WriteHeaders(http2.HeadersFrameParam{
		StreamID: c.stream, BlockFragment: c.block.Bytes(), EndHeaders: !r.unfinished, EndStream: !r.reset,
	}))
	if r.reset {
		err = errors.Join(err, c.frames.WriteRSTStream(c.stream, http2.ErrCodeCancel))
	}
	c.stream += 2
	return err
}

type flood struct {
	name                  string
	connections, requests int // requests are per connection
	request               floodRequest
	parallel              int // how many connections send at the same time
}

// run sends the flood, and returns how many connections the sidecar accepted. They stay open until the test ends. Errors
// only mean that the sidecar has refused or closed a connection.
func (f flood) run(t *testing.T, s *floodScene) int64 {
	var accepted atomic.Int64
	connect := func() (*rawCaller, error) {
		ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
		defer cancel()
		conn, err := s.denied.Network.Dial(ctx, "tcp", fmt.Sprint(s.server.IP, ":", mtls.Port))
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(s.floodTimeout))
		return newRawCaller(tls.Client(conn, s.deniedTLS))
	}
	// The first connections start sending together.
	var connecting sync.WaitGroup
	connecting.Add(f.parallel)
	var callers errgroup.Group
	callers.SetLimit(f.parallel)
	for i := range f.connections {
		callers.Go(func() error {
			c, err := connect()
			if i < f.parallel {
				connecting.Done()
				connecting.Wait()
			}
			if err != nil {
				return err
			}
			accepted.Add(1)
			for i := 0; i < f.requests && err == nil; i++ {
				err = c.send(f.request)
			}
			if err != nil || f.request.unfinished {
				return errors.Join(err, c.out.Flush())
			}
			return c.sync()
		})
	}
	t.Logf("first error: %v", callers.Wait())
	return accepted.Load()
}

// peakMemory returns a process's highest resident size, without the pages of its binary, which the kernel can reclaim.
func peakMemory(t *testing.T, pid int) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(t, err)
	size := func(field string) (kilobytes int) {
		_, rest, _ := strings.Cut(string(status), field)
		_, err := fmt.Sscan(rest, &kilobytes)
		must(t, err)
		return kilobytes << 10
	}
	return size("VmHWM:") - size("RssFile:") - size("RssShmem:")
}

// floodScene is a strict server whose sidecar has a memory limit, with a caller that its policy allows and one that it
// denies.
type floodScene struct {
	node                    *testbed.TLSNode
	server, allowed, denied *testbed.TLSPod
	deniedTLS               *tls.Config
	limit                   int           // in bytes
	floodTimeout            time.Duration // for the sidecar to process or close a connection of a flood
}

func newFloodScene(t *testing.T, limit int) *floodScene {
	n := testbed.NewTLSNode(t, nil)
	s := &floodScene{node: n, server: n.NewPod("cart-1-a", mtls.Strict), limit: limit, floodTimeout: testbed.Timeout}
	s.server.Bootstrap.MemoryLimit = fmt.Sprint(limit)
	s.server.Envoy.Concurrency = 2 // as injected
	s.server.StartSidecar().Serve(cartService, echoCaller)
	s.allowed = n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	s.denied = n.NewPod("ads-1-a", mtls.Strict).StartSidecar()
	installPolicies(n)
	kubectl(n, policyFor(n, authz.ModeEnforce, authz.Rule{}), "apply", "-f", "-")
	mtlsfixture.WaitCode(t, s.denied, codes.PermissionDenied)
	mtlsfixture.WaitCode(t, s.allowed, codes.OK)
	ads := mtls.Identity{Namespace: n.API.NS, ServiceAccount: "ads", Workload: "ads"}
	s.deniedTLS = &tls.Config{
		Certificates:       mtlsfixture.SignCertificate(t, mtlsfixture.ClusterCA(n), time.Hour, ads.WorkloadName(), ads.URI()),
		ServerName:         mtls.ServerName(string(s.server.Pod.UID), 50051),
		NextProtos:         []string{"h2"},
		CurvePreferences:   []tls.CurveID{tls.X25519},
		InsecureSkipVerify: true,
	}
	return s
}

// checkMemory fails the test if the flood reached the sidecar on no connection, or the sidecar exceeded its limit.
func (s *floodScene) checkMemory(t *testing.T, accepted int64) {
	t.Helper()
	peak := peakMemory(t, s.server.Sidecar.Pid())
	t.Logf("%d connections accepted, peak memory %d MiB", accepted, peak>>20)
	if accepted == 0 || peak > s.limit {
		t.Errorf("want at least one connection, and at most %d MiB", s.limit>>20)
	}
}

const grpcType = "application/grpc"

func TestFloodFromADeniedPodLeavesTheSidecarWithinItsMemoryLimit(t *testing.T) {
	for _, f := range []flood{
		{"idle connections", 6000, 0, floodRequest{}, 8},
		{"unfinished headers", 3000, 1, floodRequest{kilobytes: 30, unfinished: true}, 8},
		{"oversized headers", 100, 1, floodRequest{kilobytes: 7000, unfinished: true}, 8},
		{"too many streams", 40, 2000, floodRequest{contentType: grpcType}, 8},
		{"responses that are not accepted", 200, 128, floodRequest{contentType: "text/plain", kilobytes: 10}, 8},
		{"gRPC-Web responses", 200, 128, floodRequest{contentType: grpcType + "-web", kilobytes: 10}, 8},
		{"large headers", 8, 1000, floodRequest{contentType: "text/plain", kilobytes: 120}, 8},
		// Each connection briefly takes about 40 MiB, so more at the same time would make the sidecar shed load.
		{"resets", 30, 20_000, floodRequest{contentType: grpcType, reset: true}, 3},
	} {
		t.Run(f.name, func(t *testing.T) {
			s := newFloodScene(t, 256<<20)
			answered, stop := callEncrypted(t, s.allowed.Sidecar.Conn, cartService)
			t.Run("flood", func(t *testing.T) {
				accepted := f.run(t, s)
				testbed.WaitMoreCalls(t, answered)
				s.checkMemory(t, accepted)
			})
			stop()
			mtlsfixture.WaitCode(t, s.node.NewPod("web-1-b", mtls.Strict).StartSidecar(), codes.OK)
		})
	}
}

// Without load shedding, this burst takes several GiB. Shedding also closes the connections of allowed callers, whose
// calls succeed only if they can be retried, so the test does not call during the burst.
func TestBurstOfResetsIsShedWithinTheMemoryLimit(t *testing.T) {
	s := newFloodScene(t, 1<<30)
	s.floodTimeout = 10 * testbed.Timeout // two million requests take minutes on a busy machine
	burst := flood{connections: 100, parallel: 100, requests: 20_000, request: floodRequest{contentType: grpcType, reset: true}}
	accepted := burst.run(t, s)
	mtlsfixture.WaitCode(t, s.allowed, codes.OK)
	s.checkMemory(t, accepted)
}
