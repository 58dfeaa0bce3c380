package endpoints_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

func TestRouteBypassFollowsRedirection(t *testing.T) {
	const grpc, tls, other = nodecache.PortNoReflection, nodecache.PortTLS, nodecache.PortNotGRPC
	optedIn := func(s *nodecache.KubeService) {
		s.Headless, s.BalancesPods, s.ClusterIPs = true, true, nil
		s.Ports[0].AppProtocol = "grpc"
	}
	markedTLS := func(s *nodecache.KubeService) { s.Ports[0].AppProtocol = "https" }
	excludes := func(p *nodecache.Pod) { p.ExcludedPorts = []uint16{50051} }
	hostNetwork := func(p *nodecache.Pod) { p.HostNetwork = true }
	for _, tc := range []struct {
		name     string
		port     uint16              // in parentRefs
		answer   nodecache.PortState // of the only pod; empty for no pod
		service  func(*nodecache.KubeService)
		pod      func(*nodecache.Pod)
		want     routetable.Bypass
		passesOn bool // the port is redirected, but the sidecar cannot read its connections
	}{
		{name: "named port", port: 80, answer: other},
		{name: "named port without pods", port: 80},
		{name: "unmarked port", answer: other, want: routetable.UnmarkedPort},
		{name: "unmarked port without pods", want: routetable.UnmarkedPort},
		{name: "gRPC pod behind an unmarked port", answer: grpc},
		{name: "unready gRPC pod behind an unmarked port", answer: grpc, pod: notReady},
		{
			name: "gRPC pod on another node", answer: grpc, pod: onNode("n2"),
			service: func(s *nodecache.KubeService) { s.Local = true },
		},
		{name: "excluded port", port: 80, answer: grpc, pod: excludes, want: routetable.ExcludedPort},
		{name: "TLS pod", port: 80, answer: tls, want: routetable.ServesTLS},
		{name: "unready TLS pod", port: 80, answer: tls, pod: notReady, want: routetable.ServesTLS, passesOn: true},
		{name: "marked as TLS", port: 80, service: markedTLS, want: routetable.MarkedTLS, passesOn: true},
		{name: "wrongly marked as TLS", port: 80, answer: grpc, service: markedTLS},
		{name: "headless", answer: grpc, service: optedIn},
		{name: "headless with an unready pod", answer: grpc, service: optedIn, pod: notReady},
		{name: "headless with TLS", answer: tls, service: optedIn, want: routetable.ServesTLS},
		{name: "headless without gRPC", answer: other, service: optedIn, want: routetable.HeadlessWithoutGRPC},
		{name: "headless and excluded", answer: grpc, service: optedIn, pod: excludes, want: routetable.ExcludedPort},
		{name: "headless on the host's network", answer: grpc, service: optedIn, pod: hostNetwork, want: routetable.HeadlessOnHostNetwork},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) {
				s.Ports = append(s.Ports, nodecache.ServicePort{Name: "db", Port: 81})
				if tc.service != nil {
					tc.service(s)
				}
			})
			if tc.answer != "" {
				c.pod("a-1", "10.0.0.1")
				c.answers("a", tc.answer)
				c.slice("cart", ready("a-1", "10.0.0.1"))
			}
			if tc.pod != nil {
				c.pod("a-1", "10.0.0.1", tc.pod)
			}
			routes := []*nodecache.Route{{Parents: []nodecache.RouteParent{{Kind: "Service", Name: cart, Port: tc.port}}}}
			v := c.Service(cart)
			if got := c.resolver().RouteBypasses(v, routes)[80]; got != tc.want {
				t.Errorf("got bypass %d, want %d", got, tc.want)
			}

			isRedirected := false
			for _, d := range c.resolver().ServiceDestinations(endpoints.Security{}, v, routes, nil, endpoints.Detected{}) {
				if d.Addr.Port() == 80 && d.Proxy == allCallers {
					isRedirected = true
				}
			}
			if v.Headless {
				members, _ := c.resolver().Members(v, nil)
				isRedirected = len(members) > 0
			}
			if want := tc.want == routetable.NoBypass || tc.passesOn; isRedirected != want {
				t.Errorf("redirected: %t, want %t", isRedirected, want)
			}
		})
	}
}
