package endpoints_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func TestEndpointWithoutTargetRefFollowsThePodAtItsAddress(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Selects = false })
	c.slice("cart", ready("", "10.0.0.1"))
	sub := c.SubscribeServices()
	defer sub.Close()
	const encrypted = "10.0.0.1:50051(tls)"
	for _, step := range []struct {
		name   string
		change func()
		want   string
	}{
		{"no pod", func() {}, ""},
		{"mTLS pod", func() { c.pod("a-1", "10.0.0.1", strict) }, encrypted},
		{"the slice decides readiness", func() { c.pod("a-1", "10.0.0.1", strict, notReady) }, encrypted},
		{"the pod moves", func() { c.pod("a-1", "10.0.0.2", strict, notReady) }, ""},
		{"another pod", func() { c.pod("b-1", "10.0.0.1", permissive) }, encrypted},
		{"deleted", func() { c.RemovePod("b-1") }, ""},
		{"pod without mTLS", func() { c.pod("c-1", "10.0.0.1") }, ""},
	} {
		step.change()
		if !slices.Contains(sub.PollServices(), cart) {
			t.Errorf("%s: the Service is not reported as changed", step.name)
		}
		target := c.resolver().ResolvePort(cart, 80)
		if got := format(endpoints.Strict.Endpoints(target.Endpoints(""), time.Time{})); got != step.want {
			t.Errorf("%s: endpoints %q, want %q", step.name, got, step.want)
		}
	}
	c.slice("cart")
	sub.PollServices()
	if c.RemovePod("c-1"); len(sub.PollServices()) > 0 {
		t.Error("the Service still follows an address that it no longer lists")
	}
}

func TestServiceWithOnlyUnknownPodsStaysEncrypted(t *testing.T) {
	proxied := rule{Proxy: allCallers, NeedsDetection: true}
	for _, tc := range []struct {
		name, appProtocol string
		previous, want    rule
	}{
		{name: "gRPC port", appProtocol: "grpc", want: proxied},
		{name: "gRPC port, again", appProtocol: "grpc", previous: proxied, want: proxied},
		{name: "proxied before", appProtocol: "grpc", previous: rule{Proxy: allCallers}, want: rule{Proxy: allCallers}},
		{name: "strict before", previous: rule{Tunnel: tlsCallers}, want: rule{Tunnel: tlsCallers}},
		{name: "permissive before", previous: rule{Tunnel: capableCallers}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Ports[0].AppProtocol = tc.appProtocol })
			c.slice("cart", ready("a-1", "10.0.0.1"))
			r := c.resolver()
			target := r.ResolvePort(cart, 80)
			previous := []redirection.Destination{{Addr: target.ClusterIP, Rule: tc.previous}}
			var got rule
			for _, d := range r.ServiceDestinations(endpoints.Security{}, r.Service(cart), nil, previous, endpoints.Detected{}) {
				got = d.Rule
			}
			if got != tc.want {
				t.Errorf("rule %+v, want %+v", got, tc.want)
			}
			if got := format(target.Candidates.TunnelEndpoints()); got != "10.0.0.1:50051(tls)" {
				t.Errorf("tunnel endpoints %q", got)
			}
		})
	}
}
