package endpoints_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

const (
	strictCallers, capableCallers = redirection.StrictCallers, redirection.CapableCallers
	tlsCallers, allCallers        = redirection.TLSCallers, redirection.AllCallers
)

type (
	rule  = redirection.Rule
	edits = []func(*nodecache.Pod)
)

func permissive(p *nodecache.Pod) { p.TLS, p.AcceptsTunnels = nodecache.TLSPermissive, true }

func strict(p *nodecache.Pod) { p.TLS, p.AcceptsTunnels = nodecache.TLSStrict, true }

func noTunnels(p *nodecache.Pod) { p.AcceptsTunnels = false }

func unmarked(p *nodecache.Pod) { p.Hints, p.Ports = nil, []uint16{50051} }

func excluded(p *nodecache.Pod) { p.ExcludedPorts = []uint16{50051} }

func identity(p *nodecache.Pod) { p.IdentityPorts = []uint16{50051} }

func limited(p *nodecache.Pod) { p.RateLimits = []nodecache.RateLimit{{Calls: 1}} }

func invalidIdentity(p *nodecache.Pod) { p.InvalidIdentityPorts = true }

func TestConnectionsToPodsAreRedirectedOnlyForMTLS(t *testing.T) {
	forStrict := rule{Proxy: strictCallers} // which refuses to send plaintext
	knownGRPC := rule{Proxy: strictCallers, KnownGRPC: true}
	methodRules := endpoints.Security{HasMethodRules: func(*nodecache.Pod) bool { return true }}
	for _, tc := range []struct {
		name     string
		edits    edits
		answer   nodecache.PortState
		security endpoints.Security
		want     rule
	}{
		{name: "marked and not collected yet", want: forStrict},
		{name: "without reflection", answer: nodecache.PortNoReflection, want: knownGRPC},
		{name: "denies reflection", answer: nodecache.PortDenied, want: knownGRPC},
		{name: "speaks TLS", answer: nodecache.PortTLS},
		{name: "speaks another protocol", answer: nodecache.PortNotGRPC},
		{name: "not marked", edits: edits{unmarked}},
		{name: "not ready", edits: edits{notReady}, want: forStrict},
		{name: "terminating", edits: edits{draining}, want: rule{Refuse: strictCallers}},
		{name: "opted out, may speak TLS", edits: edits{func(p *nodecache.Pod) { p.CollectOff = true }}},
		{
			name:  "opted out, marked as plaintext",
			edits: edits{func(p *nodecache.Pod) { p.CollectOff, p.Hints[0].Plaintext = true, true }}, want: forStrict,
		},
		{name: "declared services", want: knownGRPC, edits: edits{func(p *nodecache.Pod) {
			p.Hints, p.Declared = nil, []nodecache.Declared{{Port: 50051, Services: []string{cartService}}}
		}}},

		{name: "permissive", edits: edits{permissive}, want: rule{Tunnel: capableCallers, Proxy: capableCallers}},
		{name: "strict", edits: edits{strict}, want: rule{Tunnel: tlsCallers, Proxy: tlsCallers}},
		{name: "strict and not ready", edits: edits{strict, notReady}, want: rule{Tunnel: tlsCallers, Proxy: tlsCallers}},
		{name: "strict and terminating", edits: edits{strict, draining}, want: rule{Tunnel: tlsCallers, Refuse: tlsCallers}},
		{
			name:  "permissive and terminating",
			edits: edits{permissive, draining}, want: rule{Tunnel: capableCallers, Refuse: strictCallers},
		},
		{name: "limited", edits: edits{strict, limited}, want: rule{Proxy: tlsCallers}},
		{name: "limited, speaks TLS", edits: edits{strict, limited}, answer: nodecache.PortTLS, want: rule{Tunnel: tlsCallers}},
		{name: "not gRPC", edits: edits{strict, unmarked}, want: rule{Tunnel: tlsCallers}},
		{name: "own TLS", edits: edits{strict}, answer: nodecache.PortTLS, want: rule{Tunnel: tlsCallers}},
		{name: "no tunnels", edits: edits{strict, noTunnels}, want: rule{Proxy: tlsCallers}},
		{name: "no tunnels, not gRPC", edits: edits{strict, noTunnels, unmarked}},
		{name: "method rules", edits: edits{strict}, security: methodRules, want: rule{Proxy: tlsCallers}},
		{name: "method rules, not gRPC", edits: edits{strict, unmarked}, security: methodRules, want: rule{Tunnel: tlsCallers}},
		{
			name:     "may lack a certificate",
			edits:    edits{permissive, unmarked, func(p *nodecache.Pod) { p.Created = time.Unix(2, 0) }},
			security: endpoints.Security{UncertifiedSince: time.Unix(1, 0)}, want: rule{Tunnel: strictCallers},
		},
		{name: "plaintext port", edits: edits{strict, unmarked, func(p *nodecache.Pod) { p.PlaintextPorts = p.Ports }}},
		{name: "identity port", edits: edits{strict, identity}, want: rule{Proxy: tlsCallers, Routed: true}},
		{name: "identity port, not gRPC", edits: edits{permissive, unmarked, identity}, want: rule{Proxy: capableCallers, Routed: true}},
		{name: "identity port, terminating", edits: edits{strict, unmarked, identity, draining}, want: rule{Refuse: tlsCallers}},
		{name: "identity port, no mTLS", edits: edits{unmarked, identity}},
		{name: "invalid identity ports", edits: edits{strict, invalidIdentity}, want: rule{Proxy: tlsCallers}},
		{name: "invalid identity ports, not gRPC", edits: edits{strict, unmarked, invalidIdentity}},
		{name: "excluded", edits: edits{strict, excluded}},
		{name: "host network", edits: edits{strict, func(p *nodecache.Pod) { p.HostNetwork, p.CollectOn = true, true }}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.pod("a-1", "10.0.0.1", append(tc.edits, func(p *nodecache.Pod) { p.More = []netip.Addr{ip("fd00::1")} })...)
			if tc.answer != "" {
				c.answers("a", tc.answer)
			}
			var want []redirection.Destination
			if tc.want != (rule{}) {
				for _, addr := range []string{"[fd00::1]:50051", "10.0.0.1:50051"} {
					want = append(want, redirection.Destination{Addr: netip.MustParseAddrPort(addr), Rule: tc.want})
				}
			}
			pod, _ := c.AnyPodView("a-1")
			if got := tc.security.PodDestinations(c.Owner(ownerKey("a")), pod); !slices.Equal(got, want) {
				t.Errorf("redirected %+v, want %+v", got, want)
			}
		})
	}
}

// serviceRule returns the rule for the Service cart at 10.96.0.1:80.
func (c *cluster) serviceRule(routes []*nodecache.Route, previous rule) rule {
	before := []redirection.Destination{{Addr: netip.MustParseAddrPort("10.96.0.1:80"), Rule: previous}}
	for _, d := range c.resolver().ServiceDestinations(endpoints.Security{}, c.Service(cart), routes, before, endpoints.Detected{}) {
		if d.Addr == before[0].Addr {
			return d.Rule
		}
	}
	return rule{}
}

func TestServicePortsAreTunneledUnlessAnEndpointWouldBeLost(t *testing.T) {
	plain, untunneled := edits{}, edits{permissive, noTunnels}
	for _, tc := range []struct {
		name           string
		pods           []edits
		previous, want rule
	}{
		{name: "no mTLS", pods: []edits{plain}, previous: rule{Tunnel: tlsCallers}},
		{name: "permissive", pods: []edits{{permissive}, {permissive}}, want: rule{Tunnel: capableCallers}},
		{name: "strict", pods: []edits{{strict}}, want: rule{Tunnel: tlsCallers}},
		{name: "a pod without a sidecar", pods: []edits{{permissive}, plain}, want: rule{Tunnel: strictCallers}},
		{name: "a pod without tunnels", pods: []edits{{permissive}, untunneled}, want: rule{Tunnel: strictCallers}},
		{name: "only pods without tunnels", pods: []edits{untunneled}},
		{name: "strict next to no sidecar", pods: []edits{{strict}, plain}, want: rule{Tunnel: tlsCallers}},
		{name: "unready pod without a sidecar", pods: []edits{{permissive}, {notReady}}, want: rule{Tunnel: capableCallers}},
		{name: "not ready yet", pods: []edits{{permissive, notReady}}, want: rule{Refuse: capableCallers}},
		{name: "not ready, no mTLS", pods: []edits{{notReady}}},
		{name: "no pods any more", previous: rule{Tunnel: tlsCallers}, want: rule{Refuse: capableCallers}},
		{name: "identity port", pods: []edits{{permissive, identity}}, want: rule{Proxy: capableCallers, Routed: true}},
		{name: "identity port of one pod", pods: []edits{{strict}, {permissive, identity}}, want: rule{Proxy: tlsCallers, Routed: true}},
		{name: "identity port, not ready yet", pods: []edits{{strict, identity, notReady}}, want: rule{Refuse: capableCallers}},
		{name: "invalid identity ports of one pod", pods: []edits{{strict}, {strict, invalidIdentity}}, want: rule{Tunnel: tlsCallers}},
		{name: "excluded", pods: []edits{{strict}, {strict, excluded}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.service("cart", "10.96.0.1")
			var es []nodecache.Endpoint
			for i, pod := range tc.pods {
				name, addr := fmt.Sprint("w", i, "-1"), fmt.Sprint("10.0.0.", i+1)
				c.pod(name, addr, append(edits{unmarked}, pod...)...)
				es = append(es, ready(name, addr))
			}
			c.slice("cart", es...)
			if got := c.serviceRule(nil, tc.previous); got != tc.want {
				t.Errorf("got %+v, want %+v", got, tc.want)
			}
		})
	}
}

func TestServicePortsAreRedirectedOnlyIfNoEndpointWouldBreak(t *testing.T) {
	const grpc, tls, other = nodecache.PortNoReflection, nodecache.PortTLS, nodecache.PortNotGRPC
	type answers = []nodecache.PortState
	for _, tc := range []struct {
		name     string
		pods     answers // discovery results of the ready pods
		portName string
		edit     func(*nodecache.KubeService)
		route    *nodecache.RouteParent
		before   bool // the port was already redirected
		want     bool
		detects  bool // the port may not speak HTTP
		isKnown  bool // all pods have responded as gRPC
	}{
		{name: "gRPC", pods: answers{grpc, grpc}, want: true, isKnown: true},
		{name: "gRPC and TLS", pods: answers{grpc, tls}, before: true},
		{name: "gRPC and another protocol", pods: answers{grpc, other}, before: true},
		{name: "headless", pods: answers{grpc}, edit: func(s *nodecache.KubeService) { s.Headless = true }},
		{name: "no endpoints", portName: "grpc", want: true, detects: true},
		{name: "no endpoints, unmarked port"},
		{name: "no endpoints any more", before: true, want: true},
		{
			name:     "calls wait for a gRPC port",
			portName: "grpc", edit: func(s *nodecache.KubeService) { s.WaitForReady = time.Second }, want: true,
		},
		{name: "calls wait for another port", edit: func(s *nodecache.KubeService) { s.WaitForReady = time.Second }},
		{name: "route for the port number", pods: answers{other}, route: &nodecache.RouteParent{Port: 80}, want: true},
		{name: "route for the port name", pods: answers{other}, route: &nodecache.RouteParent{Section: "api"}, want: true},
		{name: "route for another port", pods: answers{other}, route: &nodecache.RouteParent{Port: 81}},
		{name: "route for all ports, only port", pods: answers{other}, route: &nodecache.RouteParent{}, want: true},
		{
			name: "route for all ports, one of two unmarked ports", pods: answers{other}, route: &nodecache.RouteParent{},
			edit: func(s *nodecache.KubeService) { s.Ports = append(s.Ports, nodecache.ServicePort{Name: "db", Port: 81}) },
		},
		{
			name: "route for all ports, discovered gRPC port",
			pods: answers{grpc}, route: &nodecache.RouteParent{}, want: true, isKnown: true,
			edit: func(s *nodecache.KubeService) { s.Ports = append(s.Ports, nodecache.ServicePort{Name: "db", Port: 81}) },
		},
		{
			name: "route for all ports, HTTP port",
			pods: answers{other}, portName: "http-web", route: &nodecache.RouteParent{}, want: true,
		},
		{
			name: "appProtocol overrides the port name", pods: answers{other}, portName: "http", route: &nodecache.RouteParent{},
			edit: func(s *nodecache.KubeService) { s.Ports[0].AppProtocol = "https" },
		},
		{
			name: "appProtocol overrides the name grpc", pods: answers{other}, portName: "grpc", route: &nodecache.RouteParent{},
			edit: func(s *nodecache.KubeService) { s.Ports[0].AppProtocol = "tcp" },
		},
		{name: "route to TLS", pods: answers{tls}, route: &nodecache.RouteParent{Port: 80}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, port := newCluster(t), nodecache.EndpointPort{Name: cmp.Or(tc.portName, "api"), Port: 50051}
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) {
				if s.Ports[0].Name = port.Name; tc.edit != nil {
					tc.edit(s)
				}
			})
			var es []nodecache.Endpoint
			for i, answer := range tc.pods {
				workload, addr := fmt.Sprint("w", i), fmt.Sprint("10.0.0.", i+1)
				c.pod(workload+"-1", addr)
				c.answers(workload, answer)
				es = append(es, ready(workload+"-1", addr))
			}
			c.sliceWithPort("cart", port, es...)
			var routes []*nodecache.Route
			if tc.route != nil {
				tc.route.Kind, tc.route.Name = "Service", cart
				rules := []nodecache.RouteRule{{Matches: []nodecache.RouteMatch{{}}}}
				routes = []*nodecache.Route{{Parents: []nodecache.RouteParent{*tc.route}, Rules: rules}}
			}
			var before, want rule
			if tc.before {
				before.Proxy = allCallers
			}
			if tc.want {
				want = rule{Proxy: allCallers, Routed: tc.route != nil, NeedsDetection: tc.detects, KnownGRPC: tc.isKnown}
			}
			if got := c.serviceRule(routes, before); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}
