package endpoints_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func markedAsGRPC(s *nodecache.KubeService) { s.Ports[0].AppProtocol = "grpc" }

func declaresServices(p *nodecache.Pod) {
	p.Declared = []nodecache.Declared{{Port: 50051, Services: []string{cartService}}}
}

func isKnownGRPC(all []redirection.Destination) bool {
	return slices.ContainsFunc(all, func(d redirection.Destination) bool { return d.KnownGRPC })
}

func TestOnlyDeclaredServicesOrAResponseMakeAPortKnownGRPC(t *testing.T) {
	afterRevision := func(state nodecache.PortState) func(*cluster) {
		return func(c *cluster) {
			c.pod("old-1", "10.0.0.9", func(p *nodecache.Pod) {
				p.Workload = c.Pod("a-1").Workload
				p.Created = c.Pod("a-1").Created.Add(-time.Hour)
			})
			c.answers("old", state)
		}
	}
	for _, tc := range []struct {
		name    string
		prepare func(*cluster)
		want    bool
	}{
		{"only marked", func(*cluster) {}, false},
		{"declared", func(c *cluster) { c.pod("a-1", "10.0.0.1", declaresServices) }, true},
		{"listed its services", func(c *cluster) { c.serves("a", cartService) }, true},
		{"responded without reflection", func(c *cluster) { c.answers("a", nodecache.PortNoReflection) }, true},
		{"responded with TLS", func(c *cluster) { c.answers("a", nodecache.PortTLS) }, false},
		{"responded with another protocol", func(c *cluster) { c.answers("a", nodecache.PortNotGRPC) }, false},
		{"the previous revision responded", afterRevision(nodecache.PortNoReflection), true},
		{"the previous revision had another protocol", afterRevision(nodecache.PortNotGRPC), false},
		{"only the previous revision spoke gRPC", func(c *cluster) {
			afterRevision(nodecache.PortNoReflection)(c)
			c.answers("a", nodecache.PortNotGRPC)
		}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.pod("a-1", "10.0.0.1")
			c.service("cart", "10.96.0.1", markedAsGRPC)
			c.slice("cart", ready("a-1", "10.0.0.1"))
			c.service("peers", "", markedAsGRPC, func(s *nodecache.KubeService) { s.BalancesPods = true })
			c.slice("peers", ready("a-1", "10.0.0.1"))
			tc.prepare(c)

			r := c.resolver()
			pod, _ := c.PodView("a-1")
			_, members := r.Members(r.Service(nodecache.Name{Namespace: "prod", Name: "peers"}), nil)
			for kind, rules := range map[string][]redirection.Destination{
				"Service": r.ServiceDestinations(endpoints.Security{}, r.Service(cart), nil, nil, endpoints.Detected{}),
				"pod":     endpoints.Security{}.PodDestinations(c.Owner(pod.Owner), pod),
				"member":  members,
			} {
				if isKnownGRPC(rules) != tc.want {
					t.Errorf("the %s has the rules %+v, want KnownGRPC %t", kind, rules, tc.want)
				}
			}
		})
	}
}

func TestServiceIsKnownGRPCWhileAllItsReadyPodsAre(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	c.service("cart", "10.96.0.1", markedAsGRPC)
	a := ready("a-1", "10.0.0.1")
	b := ready("b-1", "10.0.0.2")
	var rules []redirection.Destination
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"no pod has responded", func() {}, false},
		{"one pod has responded", func() { c.serves("a", cartService) }, false},
		{"both pods have responded", func() { c.serves("b", cartService) }, true},
		{"an endpoint's pod is not cached yet", func() { c.slice("cart", a, b, ready("b-2", "10.0.0.3")) }, true},
		{"one pod has another protocol", func() { c.answers("b", nodecache.PortNotGRPC) }, false},
		{"that pod is not ready", func() {
			c.pod("b-1", "10.0.0.2", notReady)
			c.slice("cart", a, unready("b-1", "10.0.0.2"))
		}, true},
		{"no pods", func() { c.slice("cart") }, false},
	} {
		step.do()
		r := c.resolver()
		rules = r.ServiceDestinations(endpoints.Security{}, r.Service(cart), nil, rules, endpoints.Detected{})
		if isKnownGRPC(rules) != step.want {
			t.Errorf("%s: the rules are %+v, want KnownGRPC %t", step.name, rules, step.want)
		}
	}
}
