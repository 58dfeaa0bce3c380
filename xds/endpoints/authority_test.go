package endpoints_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func TestSpellingsOfAServiceHaveOneCanonicalAuthority(t *testing.T) {
	for authority, want := range map[string]string{
		"cart":                              "cart.prod:80",
		"Cart.:50051":                       "cart.prod:50051",
		"cart.shop":                         "cart.shop:80",
		"cart.shop.svc:81":                  "cart.shop:81",
		"cart.shop.svc.cluster.local.":      "cart.shop:80",
		"cart.shop.svc.other.domain":        "cart.shop.svc.other.domain:80",
		"pod-0.cart.shop.svc.cluster.local": "pod-0.cart.shop.svc.cluster.local:80",
		"cart.svc":                          "cart.svc:80",
	} {
		host, port := endpoints.SplitAuthority(authority)
		if got := endpoints.Canonicalize(clusterDomain, "prod", host, port); got != want {
			t.Errorf("%s: got %s, want %s", authority, got, want)
		}
	}
}

func TestOnlyCanonicalAuthoritiesParse(t *testing.T) {
	if name, port, ok := endpoints.ParseCanonicalAuthority(endpoints.CanonicalAuthority(cart, 81)); name != cart || port != 81 || !ok {
		t.Errorf("got %v, %d, %t", name, port, ok)
	}
	for _, authority := range []string{"", "cart:80", "cart.prod", "cart.prod:0", "cart.prod:65536", "cart.prod.svc:80", "Cart.prod:80"} {
		if _, _, ok := endpoints.ParseCanonicalAuthority(authority); ok {
			t.Errorf("%q was accepted", authority)
		}
	}
}

func TestPossibleServiceOfAnAuthority(t *testing.T) {
	for authority, want := range map[string]string{
		"cart":                           "cart.prod:80",
		"cart.shop:81":                   "cart.shop:81",
		"cart.shop.svc.cluster.local:81": "cart.shop:81",
		"www.example.com":                "",
		"under_score":                    "",
		"cart:0":                         "",
	} {
		got := ""
		if name, port, ok := endpoints.PossibleService(clusterDomain, "prod", authority); ok {
			got = endpoints.CanonicalAuthority(name, port)
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", authority, got, want)
		}
	}
}

// The authorities are the domains of a port's virtual host, so each must resolve to that port.
func TestAuthoritiesOfAPortResolveToIt(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) {
		s.Ports = []nodecache.ServicePort{{Name: "grpc", Port: 81}, {Name: "api", Port: 80}}
		s.ClusterIPs = []netip.Addr{ip("10.96.0.1"), ip("fd96::1")}
	})
	service := c.Service(cart)
	for _, tc := range []struct {
		namespace   string
		port, count int
		has, lacks  string
	}{
		{"prod", 0, 10, "cart:81", "cart"},
		{"prod", 1, 20, "[fd96::1]", "cart:81"},
		{"test", 1, 16, "cart.prod.svc.cluster.local.", "cart"},
	} {
		port := service.Ports[tc.port]
		all := endpoints.Authorities(clusterDomain, tc.namespace, service.KubeService, port)
		if len(all) != tc.count || !slices.Contains(all, tc.has) || slices.Contains(all, tc.lacks) {
			t.Errorf("%+v: authorities %q", tc, all)
		}
		for _, authority := range all {
			if target := c.resolver().Resolve(tc.namespace, authority, ""); target.Service != cart || target.Port != port.Port {
				t.Errorf("%s from %s resolves to port %d of %q", authority, tc.namespace, target.Port, target.Service)
			}
		}
	}
}

func TestInfrastructureAndInvalidNamesGetNoCluster(t *testing.T) {
	for service, want := range map[string]bool{
		"shop.v1.Cart": true, "Greeter": true, "_a.b_2": true,
		"grpc.health.v1.Health": false, "grpc.reflection.v1.ServerReflection": false,
		"": false, ".shop.Cart": false, "shop..Cart": false, "shop.1Cart": false, endpoints.UnknownService: false,
	} {
		if got := endpoints.HasCluster(service); got != want {
			t.Errorf("HasCluster(%q) is %t", service, got)
		}
	}
}
