//go:build integration

package redirect_test

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// serveEveryAddress serves shop.Users on every address in a prefix. Each response is the address that the client
// connected to.
func serveEveryAddress(n *testbed.RedirectNode, prefix, listen string) {
	n.T.Helper()
	n.Network.Local(n.T, prefix)
	var lis net.Listener
	if err := n.Network.Do(func() (err error) { lis, err = net.Listen("tcp4", listen); return err }); err != nil {
		n.T.Fatal(err)
	}
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var in wrapperspb.StringValue
		if err := stream.RecvMsg(&in); err != nil {
			return err
		}
		p, _ := peer.FromContext(stream.Context())
		return stream.SendMsg(wrapperspb.String(p.LocalAddr.String()))
	}))
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(lis) }()
	n.T.Cleanup(func() { s.Stop(); <-done })
}

// Four pods make many connections at the same time, to 3,000 destinations. The kernel gives the
// sidecar the number of a destination, and the agent gives the sidecar its endpoints. Each call
// must reach the destination that was dialled.
func TestManyConcurrentConnectionsReachTheirDestinations(t *testing.T) {
	const (
		pods  = 1000 // each has a dual-stack Service: 3,000 destinations
		calls = 2000 // by each of four callers
	)
	n := testbed.NewRedirectNode(t)
	serveEveryAddress(n, "10.80.0.0/16", "0.0.0.0:50051")
	var targets []string
	want := map[string]string{} // address of the responding pod, by target
	for i := range pods {
		addr := fmt.Sprintf("10.80.%d.%d", i/250, 1+i%250)
		p := n.Add(testbed.NewPod(fmt.Sprintf("users%d-1-%d", i%20, i), addr, 50051))
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.Users"}
		ip, ip6 := fmt.Sprintf("10.97.%d.%d", i/250, 1+i%250), fmt.Sprintf("fd00:97::%x", 1+i)
		n.AddService(fmt.Sprintf("users-%d", i), []string{ip, ip6}, p)
		for _, to := range []string{addr + ":50051", ip + ":80", "[" + ip6 + "]:80"} {
			targets = append(targets, to)
			want[to] = addr + ":50051"
		}
	}
	var callers []*testbed.Caller
	for i := range 4 {
		callers = append(callers, n.NewCaller(fmt.Sprintf("caller%d-1-a", i), fmt.Sprintf("10.77.6.%d", 1+i)))
	}
	a := n.StartRedirectingAgent()
	// The addresses of pods count only on a node with mTLS.
	a.WaitMetric(`fingerpost_redirect_destinations{redirected="true"}`, fmt.Sprint(2*pods))
	for _, c := range callers {
		c.StartSidecar()
	}
	var done sync.WaitGroup
	for i, c := range callers {
		done.Go(func() {
			e := applicationTask{Service: "shop.Users", Workers: 8}
			for k := range calls {
				to := targets[(i*len(targets)/len(callers)+k)%len(targets)]
				if addr := netip.MustParseAddrPort(to); k%5 == 0 && addr.Addr().Is4() {
					to = fmt.Sprintf("%s[::ffff:%s]:%d", mappedPrefix, addr.Addr(), addr.Port())
				}
				e.Targets = append(e.Targets, to)
			}
			wrong := 0
			for k, got := range runApplication(c, e) {
				to := targets[(i*len(targets)/len(callers)+k)%len(targets)]
				if got.Err == "" && got.AnsweredBy == want[to] && got.Peer == to {
					continue
				}
				if wrong++; wrong <= 5 {
					t.Errorf("%s of %s: %+v, want %s", e.Targets[k], c.ID, got, want[to])
				}
			}
			if wrong > 0 {
				t.Errorf("%s: %d of %d calls went wrong", c.ID, wrong, calls)
			}
		})
	}
	done.Wait()
	// All connections to Services were redirected to a sidecar, and none to a pod.
	sum, toServices := 0, 0
	for i := range callers {
		for k := range calls {
			if to := targets[(i*len(targets)/len(callers)+k)%len(targets)]; to != want[to] {
				toServices++
			}
		}
	}
	for outcome, n := range map[string]int{"redirected4": 0, "redirected6": 0, "no_listener": 0} {
		if _, err := fmt.Sscan(a.Metric(fmt.Sprintf("fingerpost_redirect_connections_total{outcome=%q}", outcome)), &n); err != nil || outcome == "no_listener" && n > 0 {
			t.Errorf("%s: %d, %v", outcome, n, err)
		}
		sum += n
	}
	if sum != toServices {
		t.Errorf("%d connections were redirected, want %d", sum, toServices)
	}
}
