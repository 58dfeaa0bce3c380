package resources_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestServiceWithoutEndpointsIsRefusedButStaysRedirected(t *testing.T) {
	m := newMesh(t)
	d := resources.NewDestinations(m.dir)
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	service := m.serviceWithIP("prod/users", "10.96.0.10 fd00:96::10", port, nodecache.ServicePort{Name: "sql", Port: 90})
	waiting := *service
	waiting.WaitForReady = time.Second
	route := &nodecache.Route{
		UID: "users", Kind: nodecache.GRPCRoute, Namespace: "prod", Name: "users",
		Parents: []nodecache.RouteParent{{Kind: "Service", Name: service.Key(), Port: 80}},
	}
	now := time.Unix(1, 0)
	for _, step := range []struct {
		name    string
		do      func()
		refused int
	}{
		{"never had a pod", func() {}, 2},
		{"an endpoint without an address", func() { m.slices("prod", "users", port, "a") }, 2},
		{"ready", func() { m.pod("a", "10.0.0.1", nodecache.Serving) }, 0},
		{"just lost the pod", func() { m.pod("a", "10.0.0.1", nodecache.Absent) }, 0},
		{"within the grace period", func() { now = now.Add(resources.UnreadyGrace - 1) }, 0},
		{"another change", func() { m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-a"}) }, 0},
		{"after the grace period", func() { now = now.Add(1) }, 2},
		{"wait-for-ready", func() { m.dir.UpsertService(&waiting) }, 0},
		{"no wait-for-ready", func() { m.dir.UpsertService(service) }, 0},
		{"later", func() { now = now.Add(resources.UnreadyGrace) }, 2},
		{"route", func() {
			if err := m.dir.UpsertRoute(route); err != nil {
				t.Fatal(err)
			}
		}, 0},
	} {
		step.do()
		d.Apply(m.sub.Poll(), m.sub.PollServices())
		if got := d.Refused(now); len(got) != step.refused {
			t.Errorf("%s: refused %v, want %d addresses", step.name, got, step.refused)
		}
		if all := d.Rules(); len(all) < 2 || all[0].Proxy != redirection.AllCallers || all[1].Proxy != redirection.AllCallers {
			t.Errorf("%s: connections bypass the sidecar: %+v", step.name, all)
		}
	}
}

func TestRefusedAddressesFollowServicesThatComeAndGo(t *testing.T) {
	m := newMesh(t)
	d := resources.NewDestinations(m.dir)
	r := rand.New(rand.NewPCG(1, 1))
	services := map[netip.AddrPort]*nodecache.KubeService{}
	for step := range 300 {
		n := 1 + r.IntN(8)
		addr := netip.MustParseAddrPort(fmt.Sprintf("10.96.0.%d:80", n))
		if s := services[addr]; s != nil {
			m.dir.RemoveService(s.Key())
			delete(services, addr)
		} else {
			port := nodecache.ServicePort{Name: "grpc", Port: 80}
			services[addr] = m.serviceWithIP(fmt.Sprint("prod/empty-", n), addr.Addr().String(), port)
		}
		d.Apply(m.sub.Poll(), m.sub.PollServices())
		if r.IntN(3) == 0 {
			continue // so that some Services go before they are refused
		}
		got := slices.SortedFunc(slices.Values(d.Refused(time.Unix(1, 0))), netip.AddrPort.Compare)
		want := slices.SortedFunc(maps.Keys(services), netip.AddrPort.Compare)
		if !slices.Equal(got, want) {
			t.Fatalf("step %d: refused %v, want %v", step, got, want)
		}
	}
}
