package endpoints_test

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func TestAuthorityResolvesLikeClusterDNS(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	c.serves("a", cartService)
	c.service("peers", "")
	c.slice("peers", ready("a-1", "10.0.0.1"), ready("b-1", "10.0.0.2"))
	c.service("odd", "10.96.0.2", func(s *nodecache.KubeService) { s.Ports[0].Port = 9000 })
	c.slice("odd", ready("a-1", "10.0.0.1"))
	c.service("alias", "", func(s *nodecache.KubeService) { s.External = "db.example.com" })
	c.pod("c-1", "10.0.0.3", notReady)

	const both = "10.0.0.1:50051 10.0.0.2:50051"
	const all = both + " 10.96.0.1:80(fallback)"
	for _, tc := range []struct {
		namespace, authority string
		want                 string
		onePod               bool
		reason               string // expected substring
	}{
		{authority: "cart", want: all},
		{authority: "CART.Prod:80", want: all},
		{authority: "cart.prod.svc", want: all},
		{authority: "cart.prod.svc.cluster.local.:80", want: all},
		{authority: "10.96.0.1:80", want: all},
		{authority: "[::ffff:10.96.0.1]:80", want: all},
		{namespace: "test", authority: "cart.prod", want: all},
		{authority: "odd", want: "10.0.0.1:50051 10.96.0.2:9000(fallback)"},

		{authority: "peers", want: both},
		{authority: "peers:50051", want: both},
		{authority: "peers:7000", want: "10.0.0.1:7000 10.0.0.2:7000"},
		{authority: "b-1.peers", want: "10.0.0.2:50051", onePod: true},
		{authority: "10-0-0-1.peers.prod.svc.cluster.local:50051", want: "10.0.0.1:50051", onePod: true},

		{authority: "10.0.0.2:7000", want: "10.0.0.2:7000", onePod: true},
		{authority: "10.0.0.1", want: "10.0.0.1:50051", onePod: true}, // the port that serves the gRPC service
		{authority: "10.0.0.2", want: "10.0.0.2:80", onePod: true},
		{authority: "10.0.0.3:50051", want: "10.0.0.3:50051", onePod: true}, // a pod that is not ready
		{authority: "10.0.0.9:50051", reason: "address"},

		{namespace: "test", authority: "cart", reason: "no Service"},
		{authority: "cart.prod.svc.other.domain", reason: "no Service"},
		{authority: "a-1.cart", reason: "no Service"}, // only headless Services name their pods
		{authority: "z-1.peers", reason: "no Service"},
		{authority: "10.9.9.9:80", reason: "address"},
		{authority: "cart:50051", reason: "no TCP port 50051"},
		{authority: "cart:0", reason: "port"},
		{authority: "cart:65536", reason: "port"},
		{authority: "alias", reason: "ExternalName"},
	} {
		t.Run(tc.namespace+" "+tc.authority, func(t *testing.T) {
			target := c.resolver().Resolve(cmp.Or(tc.namespace, "prod"), tc.authority, cartService)
			if got := format(target.Endpoints("")); got != tc.want || target.OnePod != tc.onePod {
				t.Errorf("endpoints %q, one pod %t; want %q, %t", got, target.OnePod, tc.want, tc.onePod)
			}
			if (target.Reason == "") != (tc.reason == "") || !strings.Contains(target.Reason, tc.reason) {
				t.Errorf("reason %q, want %q", target.Reason, tc.reason)
			}
		})
	}
}

func TestKubernetesDecidesWhichEndpointsExist(t *testing.T) {
	const a, b = "10.0.0.1", "10.0.0.2"
	nodes := func(c *cluster, n1, n2 nodecache.NodeState) {
		c.SetNodeStates(map[string]nodecache.NodeState{"n1": n1, "n2": n2})
	}
	for _, tc := range []struct {
		name      string
		change    func(c *cluster) // applied to twoWorkloads
		want      string
		notCalled []string // the reasons of the candidates that get no calls
	}{
		{
			name:   "ready pods",
			change: func(*cluster) {},
			want:   "10.0.0.1:50051 10.0.0.2:50051",
		},
		{
			name:   "ready pod that is in no slice",
			change: func(c *cluster) { c.pod("a-2", "10.0.0.3") },
			want:   "10.0.0.1:50051 10.0.0.2:50051",
		},
		{
			name:      "ready pod whose slice does not say so yet",
			change:    func(c *cluster) { c.slice("cart", ready("a-1", a), unready("b-1", b)) },
			want:      "10.0.0.1:50051",
			notCalled: []string{endpoints.EndpointNotReady},
		},
		{
			name:      "unready pod whose slice does not say so yet",
			change:    func(c *cluster) { c.pod("b-1", b, notReady) },
			want:      "10.0.0.1:50051",
			notCalled: []string{endpoints.PodNotServing},
		},
		{
			name: "unready pod of a Service that publishes it",
			change: func(c *cluster) {
				c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.NotReady = true })
				c.pod("b-1", b, notReady)
			},
			want: "10.0.0.1:50051 10.0.0.2:50051",
		},
		{
			name:   "terminating pod whose slice does not say so yet",
			change: func(c *cluster) { c.pod("b-1", b, draining) },
			want:   "10.0.0.1:50051 10.0.0.2:50051(draining)",
		},
		{
			name:      "only a terminating endpoint serves",
			change:    func(c *cluster) { c.slice("cart", terminating("a-1", a), unready("b-1", b)) },
			want:      "10.0.0.1:50051(draining)",
			notCalled: []string{endpoints.EndpointNotReady},
		},
		{
			name:   "endpoints without a known pod",
			change: func(c *cluster) { c.slice("cart", ready("z-1", "10.0.0.9"), ready("", "10.0.0.8")) },
			want:   "10.0.0.8:50051 10.0.0.9:50051",
		},
		{
			name:      "endpoint without an address or a pod",
			change:    func(c *cluster) { c.slice("cart", nodecache.Endpoint{Pod: "z-1", Ready: true, Serving: true}) },
			notCalled: []string{endpoints.NoAddress},
		},
		{
			name: "endpoint in two slices has the better state",
			change: func(c *cluster) {
				c.slice("cart", unready("a-1", a), ready("b-1", b))
				c.slice("cart-2", ready("a-1", a), terminating("b-1", b))
			},
			want: "10.0.0.1:50051 10.0.0.2:50051",
		},
		{
			name: "named target port differs between pods",
			change: func(c *cluster) {
				c.slice("cart", ready("a-1", a))
				c.sliceWithPort("cart-2", nodecache.EndpointPort{Name: "api", Port: 9090}, ready("b-1", b))
			},
			want: "10.0.0.1:50051 10.0.0.2:9090",
		},
		{
			name: "named target port that the pod lacks",
			change: func(c *cluster) {
				c.sliceWithPort("cart", nodecache.EndpointPort{Name: "metrics", Port: 9090}, ready("a-1", a))
			},
			notCalled: []string{endpoints.NoSuchPort},
		},
		{
			name: "internalTrafficPolicy Local",
			change: func(c *cluster) {
				c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Local = true })
				c.pod("b-1", b, onNode("n2"))
			},
			want:      "10.0.0.1:50051",
			notCalled: []string{endpoints.OtherNode},
		},
		{
			name: "pod on a lost node",
			change: func(c *cluster) {
				c.pod("b-1", b, onNode("n2"))
				nodes(c, nodecache.NodeAnswers, nodecache.NodeLost)
			},
			want: "10.0.0.1:50051 10.0.0.2:50051(lost)",
		},
		{
			name: "NotReady node that answers, beside a ready pod",
			change: func(c *cluster) {
				c.pod("b-1", b, onNotReadyNode)
				c.slice("cart", ready("a-1", a), unready("b-1", b))
				nodes(c, nodecache.NodeAnswers, nodecache.NodeAnswers)
			},
			want: "10.0.0.1:50051",
		},
		{
			name: "NotReady node that answers, beside a pod on a lost node",
			change: func(c *cluster) {
				c.pod("b-1", b, onNotReadyNode)
				c.slice("cart", ready("a-1", a), unready("b-1", b))
				nodes(c, nodecache.NodeLost, nodecache.NodeAnswers)
			},
			want: "10.0.0.1:50051(lost) 10.0.0.2:50051(NotReady)",
		},
		{
			name: "NotReady node that answers, with the only pod",
			change: func(c *cluster) {
				c.pod("b-1", b, onNotReadyNode)
				c.slice("cart", unready("b-1", b))
				nodes(c, nodecache.NodeAnswers, nodecache.NodeAnswers)
			},
			want: "10.0.0.2:50051(NotReady)",
		},
		{
			name: "NotReady node that is lost, with the only pod",
			change: func(c *cluster) {
				c.pod("b-1", b, onNotReadyNode)
				c.slice("cart", unready("b-1", b))
				nodes(c, nodecache.NodeAnswers, nodecache.NodeLost)
			},
			notCalled: []string{endpoints.PodNotServing},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.twoWorkloads()
			tc.change(c)
			candidates := c.resolver().ResolvePort(cart, 80).Candidates
			if got := format(candidates.Endpoints(cartService)); got != tc.want {
				t.Errorf("endpoints %q, want %q", got, tc.want)
			}
			var notCalled []string
			for _, candidate := range candidates {
				if candidate.NotCalled != "" {
					notCalled = append(notCalled, candidate.NotCalled)
				}
			}
			if !slices.Equal(notCalled, tc.notCalled) {
				t.Errorf("not called: %q, want %q", notCalled, tc.notCalled)
			}
		})
	}
}

func TestOnlyKnowledgeOfAMissingServiceRemovesEndpoints(t *testing.T) {
	const all = "10.0.0.1:50051 10.0.0.2:50051 10.96.0.1:80(fallback)"
	// kube-proxy would also choose the removed pod, so the ClusterIP fallback is removed with it.
	const onlyA = "10.0.0.1:50051"
	for _, tc := range []struct {
		name           string
		b              func(c *cluster) // what is known of the workload b; a serves cartService
		service        string
		want           string
		noneServes     bool
		uncollected    bool
		mayServeOthers bool
		services       []string
	}{
		{name: "not collected yet", b: func(*cluster) {}, want: all, uncollected: true},
		{name: "serves the service", b: func(c *cluster) { c.serves("b", cartService) }, want: all},
		{
			name: "serves another service",
			b:    func(c *cluster) { c.serves("b", otherService) },
			want: onlyA, services: []string{cartService, otherService},
		},
		{
			name: "declares another service",
			b: func(c *cluster) {
				c.pod("b-1", "10.0.0.2", func(p *nodecache.Pod) {
					p.Declared = []nodecache.Declared{{Port: 50051, Services: []string{otherService}}}
				})
			},
			want: onlyA, services: []string{cartService, otherService},
		},
		{
			name: "health checks",
			b:    func(c *cluster) { c.serves("b", cartService) }, service: "grpc.health.v1.Health", want: all,
		},
		{name: "nobody serves it", b: func(c *cluster) { c.serves("b", cartService) }, service: otherService, noneServes: true},
		{name: "only b may serve it", b: func(*cluster) {}, service: otherService, want: "10.0.0.2:50051", uncollected: true},
		{
			name: "no reflection",
			b:    func(c *cluster) { c.answers("b", nodecache.PortNoReflection) }, want: all, mayServeOthers: true,
		},
		{
			name: "denies reflection",
			b:    func(c *cluster) { c.answers("b", nodecache.PortDenied) }, want: all, mayServeOthers: true,
		},
		{name: "lists nothing", b: func(c *cluster) { c.answers("b", nodecache.PortEmpty) }, want: all, mayServeOthers: true},
		{
			name: "opted out of reflection",
			b:    func(c *cluster) { c.pod("b-1", "10.0.0.2", func(p *nodecache.Pod) { p.CollectOff = true }) },
			want: all, mayServeOthers: true,
		},
		{
			name: "reflection failed",
			b: func(c *cluster) {
				r, _ := c.Begin(ownerKey("b"))
				if err := c.Fail(r, "refused", time.Time{}); err != nil {
					c.t.Fatal(err)
				}
			},
			want: all, mayServeOthers: true,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.twoWorkloads()
			c.serves("a", cartService)
			tc.b(c)
			service := cmp.Or(tc.service, cartService)
			target := c.resolver().Resolve("prod", "cart", service)
			if got := format(target.Endpoints(service)); got != tc.want {
				t.Errorf("endpoints %q, want %q", got, tc.want)
			}
			cs := target.Candidates
			if got := cs.NoneServes(service); got != tc.noneServes {
				t.Errorf("NoneServes is %t", got)
			}
			if got := cs.Uncollected(); slices.Equal(got, []nodecache.OwnerKey{ownerKey("b")}) != tc.uncollected {
				t.Errorf("uncollected owners: %v", got)
			}
			if got := cs.MayServeOthers(nodecache.ServicePort{Name: "api", Port: 80}); got != tc.mayServeOthers {
				t.Errorf("MayServeOthers is %t", got)
			}
			want := tc.services
			if want == nil {
				want = []string{cartService}
			}
			if got := cs.Services(); !slices.Equal(got, want) {
				t.Errorf("services %q, want %q", got, want)
			}
		})
	}
}

func TestServiceWithoutEndpointsIsNotKnownToLackAService(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "10.96.0.1")
	target := c.resolver().ResolvePort(cart, 80)
	if got := format(target.Endpoints(cartService)); got != "10.96.0.1:80(fallback)" || target.Candidates.NoneServes(cartService) {
		t.Errorf("endpoints %q, NoneServes %t", got, target.Candidates.NoneServes(cartService))
	}
}

func TestOtherAddressDoesNotWaitForItsSlice(t *testing.T) {
	c := newCluster(t)
	c.pod("a-1", "10.0.0.1", func(p *nodecache.Pod) { p.More = []netip.Addr{ip("fd00::1")} })
	c.service("cart", "", func(s *nodecache.KubeService) { s.ClusterIPs = []netip.Addr{ip("10.96.0.1"), ip("fd96::1")} })
	c.slice("cart-6", ready("a-1", "fd00::1"))
	target := c.resolver().Resolve("prod", "[fd96::1]", cartService)
	if got := target.Endpoints(cartService)[0].OtherAddr; got != ip("10.0.0.1") {
		t.Errorf("the other address is %v, want 10.0.0.1", got)
	}
}

func TestEndpointsHaveOneIPFamily(t *testing.T) {
	const v4, v6 = "10.0.0.1:50051", "[fd00::1]:50051"
	const fallback4, fallback6 = " 10.96.0.1:80(fallback)", " [fd96::1]:80(fallback)"
	for _, tc := range []struct {
		name, authority     string
		ipv6First, headless bool
		noIPv6Slice         bool
		want                string
	}{
		{name: "name of an IPv4-first Service", authority: "cart", want: v4 + fallback4},
		{name: "name of an IPv6-first Service", authority: "cart", ipv6First: true, want: v6 + fallback6},
		{name: "secondary ClusterIP", authority: "[fd96::1]", want: v6 + fallback6},
		{name: "ClusterIP of a family without endpoints", authority: "[fd96::1]", noIPv6Slice: true, want: v4 + fallback4},
		{
			name:      "headless Service without its first family",
			authority: "cart", ipv6First: true, headless: true, noIPv6Slice: true, want: v4,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t)
			c.pod("a-1", "10.0.0.1", func(p *nodecache.Pod) { p.More = []netip.Addr{ip("fd00::1")} })
			c.service("cart", "", func(s *nodecache.KubeService) {
				if s.IPv6, s.Headless = tc.ipv6First, tc.headless; !tc.headless {
					s.ClusterIPs = []netip.Addr{ip("10.96.0.1"), ip("fd96::1")}
				}
			})
			c.slice("cart-4", ready("a-1", "10.0.0.1"))
			if !tc.noIPv6Slice {
				c.slice("cart-6", ready("a-1", "fd00::1"))
			}
			target := c.resolver().Resolve("prod", tc.authority, cartService)
			if got := format(target.Endpoints(cartService)); got != tc.want {
				t.Errorf("endpoints %q, want %q", got, tc.want)
			}
		})
	}
}

func TestRouteBackendAlwaysMeansAServicePort(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "")
	c.UpsertSlice(&nodecache.EndpointSlice{
		UID: "slice", Namespace: "prod", Name: "cart", Service: "cart",
		Ports:     []nodecache.EndpointPort{{Name: "api", Port: 50051}, {Name: "web", Port: 80}},
		Endpoints: []nodecache.Endpoint{ready("", "10.0.0.1")},
	})
	r := c.resolver()
	dialed, backend := r.ResolvePort(cart, 80), r.ResolveBackend(r.Service(cart), 80)
	if got := format(dialed.Endpoints("")); got != "10.0.0.1:80" {
		t.Errorf("a call to the headless Service goes to %q", got)
	}
	if got := format(backend.Endpoints("")); got != "10.0.0.1:50051" {
		t.Errorf("a route's backend goes to %q", got)
	}
}

func TestTargetDependsOnEveryNameThatWasLookedUp(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	service := func(namespace, name string) endpoints.Subject {
		return endpoints.Subject{Service: nodecache.Name{Namespace: namespace, Name: name}}
	}
	for authority, want := range map[string][]endpoints.Subject{
		"cart":    {service("prod", "cart")},
		"missing": {service("prod", "missing")},
		// A headless Service prod with a pod cart would come first in the search list.
		"cart.prod": {service("prod", "prod"), service("prod", "cart")},
		"10.96.0.1": {{Addr: ip("10.96.0.1")}, service("prod", "cart")},
		"10.9.9.9":  {{Addr: ip("10.9.9.9")}},
	} {
		if got := c.resolver().Resolve("prod", authority, "").Subjects; !slices.Equal(got, want) {
			t.Errorf("%s depends on %v, want %v", authority, got, want)
		}
	}
}

func TestResolverReadsEachViewOnce(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	r := c.resolver()
	before := r.ResolvePort(cart, 80)
	c.serves("a", otherService)
	c.RemoveService(cart)
	after := r.ResolvePort(cart, 80)
	if got, want := format(after.Endpoints(cartService)), format(before.Endpoints(cartService)); got != want {
		t.Errorf("endpoints %q, before the change %q", got, want)
	}
}

func TestPolicyOfATarget(t *testing.T) {
	c := newCluster(t)
	c.twoWorkloads()
	c.pod("a-1", "10.0.0.1", withPolicy(nodecache.Policy{Retries: 1}))
	c.pod("b-1", "10.0.0.2", withPolicy(nodecache.Policy{Retries: 2, WaitForReady: time.Second}))
	c.service("waiting", "10.96.0.2", func(s *nodecache.KubeService) { s.WaitForReady = 5 * time.Second })
	c.slice("waiting", ready("b-1", "10.0.0.2"))
	c.service("empty", "10.96.0.3")
	c.pod("c-1", "10.0.0.3")
	c.service("plain", "10.96.0.4")
	c.slice("plain", ready("c-1", "10.0.0.3"))
	previous := &nodecache.Policy{Retries: 9}
	for authority, want := range map[string]string{
		"cart":           "num-retries=1", // from the first workload by name
		"10.0.0.2:50051": "num-retries=2, wait-for-ready=1s",
		"waiting":        "num-retries=2, wait-for-ready=5s",
		"empty":          "num-retries=9",
		"plain":          "",
	} {
		r := c.resolver()
		target := r.Resolve("prod", authority, cartService)
		if got := r.Policy(&target, previous).String(); got != want {
			t.Errorf("%s has the policy %q, want %q", authority, got, want)
		}
	}
}

func TestReasonForNoEndpointsNamesThreePods(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "10.96.0.1")
	c.slice("cart", unready("a-1", "10.0.0.1"), unready("", "10.0.0.2"), unready("", "10.0.0.3"), unready("", "10.0.0.4"))
	c.pod("a-1", "10.0.0.1", notReady)
	c.service("empty", "10.96.0.2")
	c.service("manual", "10.96.0.3", func(s *nodecache.KubeService) { s.Selects = false })
	for authority, parts := range map[string][]string{
		"cart":    {"prod/cart", "a-1 is not ready", "10.0.0.3 is not ready", "and 1 more"},
		"empty":   {"prod/empty", "no pod"},
		"manual":  {"prod/manual", "EndpointSlices"},
		"cart:81": {"no TCP port 81"},
	} {
		r := c.resolver()
		target := r.Resolve("prod", authority, cartService)
		for _, part := range parts {
			if got := r.WhyNone(&target); !strings.Contains(got, part) {
				t.Errorf("%s: %q lacks %q", authority, got, part)
			}
		}
	}
}
