package endpoints_test

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// A Service with one port is not condensed, and is the control.
func TestCondensingChangesNoDecisionAboutAPort(t *testing.T) {
	addr := netip.MustParseAddrPort("10.96.0.1:80")
	type decision struct {
		rules            []redirection.Destination
		isSplit, refuses bool
	}
	for seed := range uint64(2000) {
		random, c := testseed.Rand(seed, 0), newCluster(t)
		c.pod("a-1", "10.0.0.1", strict)
		c.pod("b-1", "10.0.0.2")
		c.serves("a", cartService)
		for _, slice := range []string{"cart-1", "cart-2"} {
			var all []nodecache.Endpoint
			for _, i := range random.Perm(6)[:random.IntN(6)] {
				pod := []string{"", []string{"a-1", "b-1", "c-1", "d-1", "e-1", "f-1"}[i]}[random.IntN(2)]
				inState := []func(pod, addr string) nodecache.Endpoint{ready, unready, terminating}[random.IntN(3)]
				e := inState(pod, fmt.Sprint("10.0.0.", i+1))
				e.Node = fmt.Sprint("n", 1+random.IntN(2))
				all = append(all, e)
			}
			port := nodecache.EndpointPort{Name: []string{"api", "api", "other"}[random.IntN(3)], Port: 50051}
			c.sliceWithPort(slice, port, all...)
		}
		isLocal, wasSplit := random.IntN(3) == 0, []netip.AddrPort{addr}[:random.IntN(2)]
		previous := []redirection.Destination{{Addr: addr, Rule: rule{Tunnel: tlsCallers}}}[:random.IntN(2)]
		decide := func(more ...nodecache.ServicePort) decision {
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) {
				s.Local = isLocal
				s.Ports = append(s.Ports, more...)
			})
			r, v := c.resolver().Condense(c.Service(cart))
			target := r.Resolve("prod", addr.String(), "")
			d := decision{isSplit: slices.Contains(r.SplitAddrs(v, wasSplit), addr), refuses: r.RefusesCallers(&target)}
			for _, to := range r.ServiceDestinations(endpoints.Security{}, v, nil, previous, endpoints.Detected{}) {
				if to.Addr == addr {
					d.rules = append(d.rules, to)
				}
			}
			return d
		}
		want := decide()
		if got := decide(nodecache.ServicePort{Name: "admin", Port: 81}); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: got %+v, want %+v", seed, got, want)
		}
	}
}
