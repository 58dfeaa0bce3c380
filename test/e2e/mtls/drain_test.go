//go:build integration

package mtls_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// sendMessages makes the method Watch respond with that many messages of 16 KiB, with a pause after the first.
func sendMessages(n int, pause time.Duration) grpc.ServerOption {
	return grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if !strings.HasSuffix(info.FullMethod, "/Watch") {
			return next(srv, stream)
		}
		err := stream.RecvMsg(&wrapperspb.StringValue{})
		for i := 0; i < n && err == nil; i++ {
			err = stream.SendMsg(wrapperspb.String(strings.Repeat("x", 16<<10)))
			if i == 0 {
				time.Sleep(pause)
			}
		}
		return err
	})
}

// runHook runs the preStop hook of a pod's sidecar.
func runHook(t *testing.T, n *testbed.TLSNode, p *testbed.TLSPod) {
	kubelet := &http.Client{
		Transport: &http.Transport{DialContext: n.Network.Dial, DisableKeepAlives: true},
		Timeout:   2 * testbed.Timeout,
	}
	resp, err := kubelet.Get(fmt.Sprintf("http://%s:%d%s", p.IP, injection.ReadyPort, bootstrap.DrainPath))
	if err == nil {
		err = resp.Body.Close()
	}
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("the preStop hook failed: %v, %v", resp, err)
	}
}

// terminate stops a pod like the kubelet: the sidecar's preStop hook runs while the application stops, and the sidecar
// is stopped after both.
func terminate(t *testing.T, n *testbed.TLSNode, p *testbed.TLSPod) {
	var stopping sync.WaitGroup
	stopping.Go(p.Server.GracefulStop)
	runHook(t, n, p)
	stopping.Wait()
	p.Sidecar.Stop()
}

// The server finishes long before its client, because the buffers of the two sidecars take the whole response.
func TestSlowReaderGetsTheEndOfAStreamFromATerminatingPod(t *testing.T) {
	const messages = 180
	// The pause is longer than the hook waits for an idle connection.
	for way, pause := range map[string]time.Duration{"ClusterIP": 0, "pod IP": 0, "after a pause": 5 * time.Second} {
		t.Run(way, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			cart := n.NewPod("cart-1-a", mtls.Strict)
			cart.Bootstrap.ReadyAddress, cart.Bootstrap.ReadyPort = cart.IP, injection.ReadyPort
			address := n.AddService("cart", cart.StartSidecar().Serve(cartService, sendMessages(messages, pause)))
			if way == "pod IP" {
				address = cart.IP + ":50051"
			}
			conn := n.NewPod("web-1-a", mtls.Strict).StartSidecar().Dial(address)
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a")
			stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, "/"+cartService+"/Watch")
			must(t, err)
			must(t, errors.Join(stream.SendMsg(wrapperspb.String("")), stream.CloseSend(), stream.RecvMsg(&wrapperspb.StringValue{})))
			var stopping sync.WaitGroup
			defer stopping.Wait()
			stopping.Go(func() { terminate(t, n, cart) })
			got := 0
			for ; err == nil; got++ {
				time.Sleep(20 * time.Millisecond)
				err = stream.RecvMsg(&wrapperspb.StringValue{})
			}
			if got != messages || !errors.Is(err, io.EOF) {
				t.Errorf("got %d of %d messages: %v", got, messages, err)
			}
		})
	}
}

// The other members of a quorum keep trying to reach a pod whose application has exited.
func TestRetriesOfCallersDoNotDelayTermination(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict)
	cart.Bootstrap.ReadyAddress, cart.Bootstrap.ReadyPort = cart.IP, injection.ReadyPort
	address := n.AddService("cart", cart.StartSidecar().Serve(cartService))
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	conn := web.Dial(address)
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a")
	attempts, stop := testbed.RepeatCall(t, func(int64) error {
		_, _ = testbed.Call(t, conn, cartService)
		_, _ = exchange(t, web, cart.IP+":50051", 100)
		return nil
	})
	defer stop()
	testbed.WaitMoreCalls(t, attempts)
	terminate(t, n, cart)
}

// startDrainable starts a strict pod that declares port 5432, and whose sidecar serves the preStop hook.
func startDrainable(n *testbed.TLSNode, id string) *testbed.TLSPod {
	p := n.NewPod(id, mtls.Strict, func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: 5432})
	})
	p.Bootstrap.ReadyAddress, p.Bootstrap.ReadyPort = p.IP, injection.ReadyPort
	return p.StartSidecar()
}

// openSilentTunnel returns the two ends of a tunnel to port 5432.
func openSilentTunnel(t *testing.T, from, to *testbed.TLSPod) (client, server net.Conn) {
	var l *net.TCPListener
	must(t, to.Network.Do(func() (err error) {
		l, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(to.IP), Port: 5432})
		return err
	}))
	defer l.Close()
	rig.Eventually(t, testbed.Timeout, func() (err error) { // until the sidecars accept tunnels
		_, err = exchange(t, from, to.IP+":50051", 1)
		return err
	})
	client, err := exchange(t, from, to.IP+":5432", 0)
	must(t, err)
	must(t, errors.Join(client.SetDeadline(time.Time{}), l.SetDeadline(time.Now().Add(testbed.Timeout))))
	server, err = l.Accept()
	must(t, err)
	t.Cleanup(func() { server.Close() })
	return client, server
}

func TestIdleTunnelsDoNotDelayTermination(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db, web := startDrainable(n, "db-1-a"), startDrainable(n, "web-1-a")
	serveEcho(t, db, 50051)
	openSilentTunnel(t, web, db)
	must(t, pingEcho(requestTunnel(n, "ads", db, grpcPort, http.StatusOK)))
	runHook(t, n, db)
	runHook(t, n, web)
}

func TestTerminatingPodDeliversTheBytesInItsTunnels(t *testing.T) {
	for _, direction := range []string{"download", "upload"} {
		t.Run(direction, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			db, web := startDrainable(n, "db-1-a"), startDrainable(n, "web-1-a")
			serveEcho(t, db, 50051)
			reader, writer := openSilentTunnel(t, web, db)
			sender := db
			if direction == "upload" {
				reader, writer, sender = writer, reader, web
			}
			must(t, writer.SetWriteDeadline(time.Now().Add(2*time.Second)))
			sent, _ := writer.Write(make([]byte, 128<<20)) // fills all buffers
			must(t, writer.Close())
			var stopping sync.WaitGroup
			defer stopping.Wait()
			stopping.Go(func() { runHook(t, n, sender); sender.Sidecar.Stop() })
			time.Sleep(5 * time.Second) // longer than the hook waits for an idle tunnel
			must(t, reader.SetDeadline(time.Now().Add(testbed.Timeout)))
			if got, err := io.Copy(io.Discard, reader); got != int64(sent) || err != nil {
				t.Errorf("got %d of %d bytes: %v", got, sent, err)
			}
		})
	}
}
