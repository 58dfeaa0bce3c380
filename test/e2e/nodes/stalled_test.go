//go:build integration

package nodes_test

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// outage drops all packets to and from a port. Each service has one pod. During the outage, the sidecar sends data
// only to the busy services.
type outage struct {
	sidecar *testbed.Sidecar
	servers *harness.Network
	port    int
	busy    []string
	pods    map[string]string // by service
}

// begin starts to drop packets, and returns a function that ends the outage.
func (o *outage) begin(t *testing.T) (end func()) {
	change := func(action string) {
		for _, match := range []string{"INPUT -p tcp --dport", "OUTPUT -p tcp --sport"} {
			rule := fmt.Sprintf(" %s %s %d -j DROP", action, match, o.port)
			run(t, o.servers, "iptables"+rule, "ip6tables"+rule)
		}
	}
	change("-A")
	for _, service := range o.busy {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := demo.Say(ctx, o.sidecar.Conn, service)
		cancel()
		if status.Code(err) != codes.DeadlineExceeded {
			t.Fatalf("a call to %s during the outage: %v", service, err)
		}
	}
	return func() { change("-D") }
}

func (o *outage) check(t *testing.T) {
	streams := map[string]*demo.Stream{}
	for service, pod := range o.pods {
		streams[pod] = testbed.OpenStreamTo(t, o.sidecar.Conn, service, pod)
	}

	// Streams survive a short outage, which is long enough to lose a keepalive probe.
	end := o.begin(t)
	time.Sleep(time.Duration(6-len(o.busy)) * time.Second)
	end()
	for pod, stream := range streams {
		testbed.CheckStreamStays(t, stream, pod)
	}

	// A long outage closes the connections, so that later calls do not wait for a retransmission.
	end = o.begin(t)
	o.sidecar.WaitFor(t, time.Minute, func() error {
		clusters := o.sidecar.Admin(t, "/clusters")
		for service := range o.pods {
			active := regexp.MustCompile(regexp.QuoteMeta(service) + `::.*::cx_active::\d+`).FindString(clusters)
			if !strings.HasSuffix(active, "::0") {
				return fmt.Errorf("connections to %s: %q, want none", service, active)
			}
		}
		return nil
	})
	end()
	for service := range o.pods {
		if _, err := testbed.Call(t, o.sidecar.Conn, service); err != nil {
			t.Errorf("the first call to %s after the outage: %v", service, err)
		}
	}
}

func TestSidecarClosesStalledConnections(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	o := &outage{servers: s.Network, port: 50051, busy: []string{"shop.Busy4", "shop.Busy6"}, pods: map[string]string{}}
	for name, ip := range map[string]string{
		"Busy4": "10.79.0.1", "Idle4": "10.79.0.2", "Busy6": "fd79::1", "Idle6": "fd79::2",
	} {
		service, pod := "shop."+name, strings.ToLower(name)+"-1-a"
		s.Network.Claim(t, ip)
		testbed.ServeInNetwork(t, s.Network, pod, net.JoinHostPort(ip, "50051"), service)
		w.Add(testbed.NewPod(pod, ip, 50051)).Annotations = map[string]string{annotations.Services: "50051=" + service}
		o.pods[service] = pod
	}
	s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	o.sidecar = s.StartSidecarIn(t, s.Network, "delta", "prod/web")
	o.sidecar.WaitReady(t, testbed.Timeout)
	o.check(t)
}

func TestSidecarClosesStalledTLSConnections(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	server := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve("shop.Cart")
	o := &outage{
		sidecar: n.NewPod("web-1-a", mtls.Strict).StartSidecar().Sidecar,
		servers: server.Network,
		port:    mtls.Port,
		busy:    []string{"shop.Cart"},
		pods:    map[string]string{"shop.Cart": "cart-1-a"},
	}
	o.check(t)
}
