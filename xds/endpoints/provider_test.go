package endpoints_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// owners returns the current views of the workloads.
func (c *cluster) owners(workloads ...string) []*nodecache.Owner {
	var owners []*nodecache.Owner
	for _, name := range workloads {
		owners = append(owners, c.Owner(ownerKey(name)))
	}
	return owners
}

func workloadNames(owners []*nodecache.Owner) string {
	var names []string
	for _, o := range owners {
		names = append(names, o.Workload.Name)
	}
	return strings.Join(names, " ")
}

func TestProviderIsTheWorkloadBehindTheOldestService(t *testing.T) {
	a, b := ready("a-1", "10.0.0.1"), ready("b-1", "10.0.0.2")
	expose := func(c *cluster, service string, year int, es ...nodecache.Endpoint) {
		c.service(service, "", createdIn(year))
		c.slice(service, es...)
	}
	exposeMetrics := func(c *cluster, year int, e nodecache.Endpoint) {
		c.service("metrics", "", createdIn(year))
		c.sliceWithPort("metrics", nodecache.EndpointPort{Name: "api", Port: 9090}, e)
	}
	for _, tc := range []struct {
		name                  string
		setup                 func(c *cluster) // the workloads a and b both serve cartService
		provider, conflicting string
	}{
		{"no Services: by name", func(*cluster) {}, "a", "b"},
		{"only one has a Service", func(c *cluster) { expose(c, "y", 2020, b) }, "b", "a"},
		{"older Service", func(c *cluster) { expose(c, "x", 2021, a); expose(c, "y", 2020, b) }, "b", "a"},
		{"same age: by Service name", func(c *cluster) { expose(c, "y", 2020, a); expose(c, "x", 2020, b) }, "b", "a"},
		{"shared Service", func(c *cluster) { expose(c, "x", 2020, a, b) }, "a b", ""},
		{"shared younger Service", func(c *cluster) { expose(c, "x", 2020, b); expose(c, "y", 2021, a, b) }, "b a", ""},
		{"older Service for another port", func(c *cluster) {
			exposeMetrics(c, 2019, a)
			expose(c, "x", 2021, a)
			expose(c, "y", 2020, b)
		}, "b", "a"},
		{"no Service for the gRPC port: every Service counts", func(c *cluster) {
			exposeMetrics(c, 2019, b)
			expose(c, "x", 2020, a)
		}, "b", "a"},
		{"scaled to zero", func(c *cluster) {
			expose(c, "x", 2021, a)
			expose(c, "y", 2020, b)
			c.RemovePod("b-1")
			c.slice("y")
		}, "b", "a"},
		{"pod without a controller", func(c *cluster) {
			c.RemovePod("a-1")
			c.pod("a-1", "10.0.0.1", func(p *nodecache.Pod) { p.Workload.Kind = "Pod" })
		}, "b", "a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.pod("a-1", "10.0.0.1")
			c.pod("b-1", "10.0.0.2")
			c.serves("a", cartService)
			c.serves("b", cartService)
			tc.setup(c)
			owners := map[nodecache.OwnerKey]*nodecache.Owner{}
			for _, o := range c.owners("a", "b") {
				owners[o.Key] = o
			}
			provider, conflicting, _ := endpoints.FindProvider(cartService, owners)
			if p, c := workloadNames(provider), workloadNames(conflicting); p != tc.provider || c != tc.conflicting {
				t.Errorf("provider %q, conflicting %q; want %q, %q", p, c, tc.provider, tc.conflicting)
			}
		})
	}
}

func TestEndpointsOfAProvider(t *testing.T) {
	one, two := ready("a-1", "10.0.0.1"), ready("a-2", "10.0.0.2")
	const first, both = "10.0.0.1:50051", "10.0.0.1:50051 10.0.0.2:50051"
	publishesUnready := func(s *nodecache.KubeService) { s.NotReady = true }
	for _, tc := range []struct {
		name  string
		setup func(c *cluster) // the workload a has two ready pods; the Service cart has no slice yet
		want  string
	}{
		{"ready pods without a Service", func(*cluster) {}, both},
		{"unready pod without a Service", func(c *cluster) { c.pod("a-2", "10.0.0.2", notReady) }, first},
		{"terminating pod", func(c *cluster) { c.pod("a-2", "10.0.0.2", draining) }, both + "(draining)"},
		{"ready endpoints", func(c *cluster) { c.slice("cart", one, two) }, both},
		{"pod that is not in the slice yet", func(c *cluster) { c.slice("cart", one) }, first},
		{"unready endpoint", func(c *cluster) { c.slice("cart", one, unready("a-2", "10.0.0.2")) }, first},
		{"ready in one of two Services", func(c *cluster) {
			c.slice("cart", one, unready("a-2", "10.0.0.2"))
			c.service("other", "")
			c.slice("other", two)
		}, both},
		{"unready pod that its only Service publishes", func(c *cluster) {
			c.service("cart", "", publishesUnready)
			c.pod("a-2", "10.0.0.2", notReady)
			c.slice("cart", one, two)
		}, both},
		{"unready pod that one of two Services publishes", func(c *cluster) {
			c.service("peers", "", publishesUnready)
			c.pod("a-2", "10.0.0.2", notReady)
			c.slice("peers", one, two)
			c.slice("cart", one, unready("a-2", "10.0.0.2"))
		}, first},
		{"internalTrafficPolicy Local", func(c *cluster) {
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Local = true })
			c.pod("a-2", "10.0.0.2", onNode("n2"))
			c.slice("cart", one, two)
		}, first},
		{"pod on a lost node", func(c *cluster) {
			c.pod("a-2", "10.0.0.2", onNode("n2"))
			c.SetNodeStates(map[string]nodecache.NodeState{"n2": nodecache.NodeLost})
		}, both + "(lost)"},
		{"host-network pods share an address: the serving one counts", func(c *cluster) {
			hostNetwork := func(p *nodecache.Pod) { p.HostNetwork = true }
			c.pod("a-1", "10.0.0.1", hostNetwork, draining)
			c.pod("a-2", "10.0.0.1", hostNetwork)
		}, first},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.pod("a-1", "10.0.0.1")
			c.pod("a-2", "10.0.0.2")
			c.serves("a", cartService)
			c.service("cart", "10.96.0.1")
			tc.setup(c)
			if got := format(endpoints.OfProvider(cartService, c.owners("a"), "n1")); got != tc.want {
				t.Errorf("endpoints %q, want %q", got, tc.want)
			}
		})
	}
}

func TestNewRevisionInheritsServicesUntilItAnswers(t *testing.T) {
	c := newCluster(t)
	revision := func(created int64) func(*nodecache.Pod) {
		return func(p *nodecache.Pod) { p.Workload.Name, p.Created = "cart", time.Unix(created, 0) }
	}
	c.pod("old-1", "10.0.0.1", revision(1000))
	c.serves("old", cartService)
	c.pod("new-1", "10.0.0.2", revision(2000))
	check := func(want string) {
		t.Helper()
		if got := format(endpoints.OfProvider(cartService, c.owners("old", "new"), "n1")); got != want {
			t.Errorf("endpoints %q, want %q", got, want)
		}
	}
	check("10.0.0.1:50051 10.0.0.2:50051(inherited)")
	c.serves("new", otherService)
	check("10.0.0.1:50051")
}

func TestProviderPolicyIsTheFirstOneWithTheWaitOfItsService(t *testing.T) {
	c := newCluster(t)
	c.pod("a-1", "10.0.0.1")
	c.pod("b-1", "10.0.0.2", withPolicy(nodecache.Policy{Retries: 2}))
	c.pod("c-1", "10.0.0.3", withPolicy(nodecache.Policy{Retries: 3}))
	c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.WaitForReady = time.Second })
	c.slice("cart", ready("c-1", "10.0.0.3"))
	for workloads, want := range map[string]string{
		"a":     "",
		"a b":   "num-retries=2",
		"a b c": "num-retries=2, wait-for-ready=1s",
	} {
		if got := endpoints.ProviderPolicy(c.owners(strings.Fields(workloads)...)).String(); got != want {
			t.Errorf("%s: policy %q, want %q", workloads, got, want)
		}
	}
}

func TestOwnersWithPodsArePreferred(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	c.serves("a", cartService)
	c.RemovePod("a-1")
	for workloads, want := range map[string]string{"a b": "b", "a": "a"} {
		owners := c.owners(strings.Fields(workloads)...)
		if got := workloadNames(endpoints.PreferWithPods(owners)); got != want || workloadNames(owners) != workloads {
			t.Errorf("%s: got %q, want %q; the argument is now %q", workloads, got, want, workloadNames(owners))
		}
	}
}
