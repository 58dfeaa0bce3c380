//go:build integration

package sidecars_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const cart = "shop.v1.Cart"

// Annotate sets annotations of a pod, and returns it.
func Annotate(p *corev1.Pod, annotations ...string) *corev1.Pod {
	if p.Annotations == nil {
		p.Annotations = map[string]string{}
	}
	for i := 0; i < len(annotations); i += 2 {
		p.Annotations[annotations[i]] = annotations[i+1]
	}
	return p
}

// AddDeclared adds a pod of workload cart at the given address. The pod declares its service, so no server is required.
func AddDeclared(w *testbed.Manifest, id, addr string, annotations ...string) *corev1.Pod {
	w.T.Helper()
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		w.T.Fatal(err)
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		w.T.Fatal(err)
	}
	return w.Add(Annotate(testbed.NewPod(id, host, n), append(annotations, kube.ServicesAnnotation, port+"="+cart)...))
}

// relay forwards traffic to a server until it is stalled. It then behaves like a stopped process: the kernel still
// accepts data, but nothing responds.
type relay struct {
	net.Listener
	stalled chan struct{}
}

func startRelay(t *testing.T, to string) *relay {
	t.Helper()
	lis, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{Listener: lis, stalled: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	t.Cleanup(func() { cancel(); lis.Close(); done.Wait() })
	copies := func(dst io.Writer, src io.Reader) {
		b := make([]byte, 64<<10)
		for {
			n, err := src.Read(b)
			select {
			case <-r.stalled:
				<-ctx.Done()
				return
			default:
			}
			if _, werr := dst.Write(b[:n]); errors.Join(err, werr) != nil {
				return
			}
		}
	}
	done.Go(func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				conn.Close()
				continue
			}
			end := sync.OnceFunc(func() { conn.Close(); out.Close() })
			stop := context.AfterFunc(ctx, end)
			for _, pair := range [][2]net.Conn{{conn, out}, {out, conn}} {
				done.Go(func() { defer stop(); defer end(); copies(pair[0], pair[1]) })
			}
		}
	})
	return r
}

// ClusterStat returns a counter or gauge of the shop.v1.Cart cluster, or 0 if it was never used.
func ClusterStat(e *testbed.Sidecar, name string) uint64 {
	n, _ := e.Stat("cluster.prod/shop_v1_Cart." + name)
	return n
}

func TestBreakerByAnnotation(t *testing.T) {
	for _, front := range []string{"envoy", "grpc"} {
		t.Run(front, func(t *testing.T) {
			w := testbed.NewManifest(t)
			p, _ := w.Serve("cart-1-a", []string{cart})
			Annotate(p, kube.MaxRequestsAnnotation, "1")
			w.Write()
			s := testbed.NewNode(t)
			a := s.StartAgent(t, "--source", w.Source()).WaitReady()
			var conn *grpc.ClientConn
			if front == "grpc" {
				conn = s.DialProxyless(t, "prod/web", cart)
			} else {
				e := s.StartSidecar(t, "delta", "prod/web")
				defer e.CheckInSync()
				conn = e.Conn
			}
			stream := testbed.OpenStreamTo(t, conn, cart, "cart-1-a")
			says := map[string]string{"envoy": "overflow", "grpc": "max requests 1 exceeded"}[front]
			if _, err := testbed.Call(t, conn, cart); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), says) {
				t.Errorf("a second call beside one that runs: %v", err)
			}
			testbed.CheckStreamStays(t, stream, "cart-1-a")
			if err := errors.Join(stream.CloseSend(), stream.RecvMsg(&wrapperspb.StringValue{})); !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a")
			a.WaitAccepted("prod/web", "cds", "eds")
		})
	}
}

func TestServerThatStopsAnsweringIsFoundByPings(t *testing.T) {
	w := testbed.NewManifest(t)
	live := testbed.StartServer(t, "live", 0, []string{cart})
	stops := testbed.StartServer(t, "stops", 0, []string{cart})
	r := startRelay(t, stops.Addr())
	annotations := []string{kube.KeepaliveAnnotation, "1s"}
	AddDeclared(w, "cart-1-live", live.Addr(), annotations...)
	AddDeclared(w, "cart-1-stops", r.Addr().String(), annotations...)
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, cart, "live", "stops")
	stream := testbed.OpenStreamTo(t, e.Conn, cart, "stops")
	close(r.stalled)
	// An open stream fails too, even without a deadline.
	if who, err := stream.Ask("x"); err == nil {
		t.Errorf("a stream to a server that stopped answering is answered: %s", who)
	}
	testbed.WaitAnsweredBy(t, e.Conn, cart, "live")
	var pings uint64
	for name, value := range e.Stats("keepalive_timeout") {
		if strings.HasPrefix(name, "cluster.prod/shop_v1_Cart.") {
			n, _ := strconv.ParseUint(value, 10, 64)
			pings += n
		}
	}
	if ejected := ClusterStat(e, "outlier_detection.ejections_enforced_total"); pings == 0 || ejected == 0 {
		t.Errorf("%d connections were closed for pings without an answer, %d endpoints ejected", pings, ejected)
	}
}

// A gRPC server responds to frequent pings with GOAWAY unless it is configured to allow them.
func TestPingsByAnnotationNeedServersThatPermitThem(t *testing.T) {
	w := testbed.NewManifest(t)
	permits := keepalive.EnforcementPolicy{MinTime: 500 * time.Millisecond, PermitWithoutStream: true}
	p, _ := w.Serve("cart-1-a", []string{cart}, grpc.KeepaliveEnforcementPolicy(permits))
	q, _ := w.Serve("stock-1-a", []string{"shop.v1.Stock"})
	d, _ := w.Serve("plain-1-a", []string{"shop.v1.Plain"})
	Annotate(p, kube.KeepaliveAnnotation, "1s")
	Annotate(q, kube.KeepaliveAnnotation, "1s")
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Plain", "plain-1-a")
	goaways := func(cluster string) uint64 {
		n, _ := e.Stat("cluster.prod/" + cluster + ".upstream_cx_close_notify")
		return n
	}
	e.WaitFor(t, testbed.Timeout, func() error {
		if goaways("shop_v1_Stock") == 0 {
			return errors.New("a server that permits no pings has not complained")
		}
		return nil
	})
	// The permitting server received just as many pings, and the last server none.
	for _, cluster := range []string{"shop_v1_Cart", "shop_v1_Plain"} {
		if n := goaways(cluster); n != 0 {
			t.Errorf("%d GOAWAYs for %s", n, cluster)
		}
	}
	_ = d
}

func TestEndpointThatFailsIsEjectedButNeverTheLast(t *testing.T) {
	w := testbed.NewManifest(t)
	good := testbed.StartServer(t, "good", 0, []string{cart})
	AddDeclared(w, "cart-1-dead", deadAddr(t))
	live := AddDeclared(w, "cart-1-good", good.Addr())
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	e.WaitFor(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, e.Conn, cart); err != nil {
			t.Errorf("beside an endpoint that is dead: %v", err)
		}
		if ClusterStat(e, "outlier_detection.ejections_active") == 0 {
			return errors.New("no endpoint is ejected")
		}
		return nil
	})
	tried := ClusterStat(e, "upstream_cx_connect_fail")
	for range 20 {
		if _, err := testbed.Call(t, e.Conn, cart); err != nil {
			t.Error(err)
		}
	}
	if n := ClusterStat(e, "upstream_cx_connect_fail"); n > tried+1 { // it may be un-ejected in the meantime
		t.Errorf("an ejected endpoint was tried %d times", n-tried)
	}

	// The last remaining endpoint is always tried, even if it fails.
	w.Remove(live)
	w.Write()
	e.WaitFor(t, testbed.Timeout, func() error {
		endpoints, err := e.Endpoints("prod/shop.v1.Cart")
		if err == nil && len(endpoints) != 1 {
			err = fmt.Errorf("%d endpoints", len(endpoints))
		}
		return err
	})
	before := ClusterStat(e, "upstream_cx_connect_fail")
	for range 20 {
		if _, err := testbed.Call(t, e.Conn, cart); status.Code(err) != codes.Unavailable {
			t.Errorf("the last endpoint, which is dead: %v", err)
		}
	}
	if n := ClusterStat(e, "upstream_cx_connect_fail"); n < before+20 {
		t.Errorf("the last endpoint was tried %d times for 20 calls", n-before)
	}
}

// Changing an annotation makes Envoy rebuild the cluster. Its endpoints are resent with it, so no call fails.
func TestPolicyThatChangesUnderLoadLosesNoCall(t *testing.T) {
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		w := testbed.NewManifest(t)
		a, _ := w.Serve("cart-1-a", []string{cart})
		b, _ := w.Serve("cart-1-b", []string{cart})
		w.Write()
		s := testbed.NewNode(t)
		s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b")
		stream := testbed.OpenStreamTo(t, e.Conn, cart, "cart-1-a")
		answered, stop := testbed.CallConstantly(t, e.Conn, cart)
		modified := func() uint64 { n, _ := e.Stat("cluster_manager.cluster_modified"); return n }
		for i := range 3 {
			before := modified()
			for _, p := range []*corev1.Pod{a, b} { // one after the other, as in a rollout
				Annotate(p, kube.MaxRequestsAnnotation, fmt.Sprint(1000+i))
				w.Write()
			}
			e.WaitFor(t, testbed.Timeout, func() error {
				if n := modified(); n != before+1 {
					return fmt.Errorf("the cluster was changed %d times", n-before)
				}
				return nil
			})
			testbed.WaitMoreCalls(t, answered)
			testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b")
			if n := modified(); n != before+1 {
				t.Errorf("the cluster was changed %d times by one annotation", n-before)
			}
		}
		testbed.CheckStreamStays(t, stream, "cart-1-a")
		stop()
		e.CheckInSync()
	})
}

// If most endpoints drain together, the healthy share drops below the panic threshold. Calls must still go only to the
// healthy endpoint.
func TestPanicSparesDrainingPods(t *testing.T) {
	w := testbed.NewManifest(t)
	for _, x := range []string{"a", "b", "c", "d"} {
		w.Serve("cart-1-"+x, []string{cart})
	}
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b", "cart-1-c", "cart-1-d")
	for _, p := range w.Pods[:3] {
		testbed.Terminate(p)
	}
	w.Write()
	testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-d")
	for range 40 {
		if who, err := testbed.Call(t, e.Conn, cart); err != nil || who != "cart-1-d" {
			t.Errorf("%s, %v", who, err)
		}
	}
}
