package resources_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const sharedCluster = "to/127.1.0.0/grpc.health.any"

// sharedMesh has the Service users, whose redirect address is 127.1.0.0. Its pod a serves pkg.A and pkg.B.
type sharedMesh struct{ *mesh }

func newSharedCompiler(t testing.TB) *resources.Compiler {
	number, to := netip.MustParseAddr("127.1.0.0"), netip.MustParseAddrPort("10.96.0.10:80")
	c, err := resources.New(resources.Options{
		Destination: func(a netip.Addr) (netip.AddrPort, bool) { return to, a == number },
		Number:      func(a netip.AddrPort) (netip.Addr, bool) { return number, a == to },
	})
	if err == nil {
		_, err = c.RedirectListeners(1)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func newSharedMesh(t *testing.T) sharedMesh {
	m := sharedMesh{newMesh(t)}
	m.c = newSharedCompiler(t)
	m.client("prod")
	m.serviceWithIP("prod/users", "10.96.0.10", rpc)
	m.slices("prod", "users", rpc, "a", "b")
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), serves(1000, "pkg.A", "pkg.B"))
	m.compile()
	return m
}

// isSplit reports whether the published route table gives the destination its own virtual host.
func (m sharedMesh) isSplit() bool {
	id := xds.ID{Type: xds.Route, Name: m.c.RedirectTable(), Scope: xds.TableScope("prod", "redirected")}
	hosts := decode(m.t, m.published[id], &routev3.RouteConfiguration{}).GetVirtualHosts()
	return slices.Contains(hosts[0].GetDomains(), sharedCluster)
}

// No client has requested a cluster here: the table must be right before the first call.
func TestDestinationIsSplitWhileItsPodsServeDifferentServices(t *testing.T) {
	for _, c := range []struct {
		name     string
		state    nodecache.PodState
		services string // of pod b
		split    bool
	}{
		{"same services", nodecache.Serving, "pkg.A pkg.B", false},
		{"only health is added", nodecache.Serving, "grpc.health.v1.Health pkg.A pkg.B", false},
		{"discovery is pending", nodecache.Serving, "", false},
		{"a service is added", nodecache.Serving, "pkg.A pkg.B pkg.C", true},
		{"a service is removed", nodecache.Serving, "pkg.A", true},
		{"the other pod is draining", nodecache.Draining, "pkg.A", true},
		{"no reflection", nodecache.Serving, "?", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newSharedMesh(t)
			switch b := m.pod("b", "10.0.0.2", c.state); c.services {
			case "":
			case "?":
				m.collect(b, nodecache.PortInfo{Port: 1001, State: nodecache.PortNoReflection})
			default:
				m.collect(b, serves(1001, strings.Fields(c.services)...))
			}
			u := m.compile()
			if m.isSplit() != c.split {
				t.Errorf("split: %t, want %t", m.isSplit(), c.split)
			}
			for _, r := range u.Set {
				if r.Type == xds.Route && (!c.split || r.Name != m.c.RedirectTable()) {
					t.Errorf("route table %s was republished", r.Name)
				}
			}
			if _, shared := m.c.SharedCluster(netip.MustParseAddr("127.1.0.0")); shared == c.split {
				t.Errorf("shared: %t", shared)
			}
			m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-a"})
			if m.compile(); m.isSplit() {
				t.Error("a destination with one pod is split")
			}
		})
	}
}

func TestSharedClusterOmitsPodsThatLackItsServices(t *testing.T) {
	m := newSharedMesh(t)
	m.requestClusters(10, sharedCluster)
	successors := func(requested string) string {
		return fmt.Sprint(m.c.SuccessorClusters(m.dir, resources.Client{Namespace: "prod"}, []string{requested}))
	}
	m.expect("successors", successors(sharedCluster), "[]")

	m.collect(m.pod("b", "10.0.0.2", nodecache.Serving), serves(1001, "pkg.A", "pkg.C"))
	m.compile()
	m.expect("split", m.requestedClusters(), sharedCluster+"=10.0.0.1:1000")
	m.expect("successors", successors(sharedCluster), "[to/127.1.0.0/pkg.A to/127.1.0.0/pkg.B to/127.1.0.0/pkg.C]")

	m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-a"})
	m.compile()
	m.expect("after the rollout", m.requestedClusters(), sharedCluster+"=10.0.0.2:1001")
	m.expect("successors", successors("to/127.1.0.0/pkg.A"), "["+sharedCluster+"]")

	// The older pod is now the one that joins.
	m.slices("prod", "users", rpc, "a", "b")
	m.compile()
	m.expect("split again", m.requestedClusters(), sharedCluster+"=10.0.0.2:1001")
}
