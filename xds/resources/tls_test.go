package resources_test

import (
	"maps"
	"net/netip"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// tlsSidecar adds an mTLS sidecar and returns a function that lists the addresses in one of its clusters.
func (m *mesh) tlsSidecar(caller resources.TLSCaller) func(cluster string) string {
	plain := append([]xds.Scope{xds.UnreadyScope("prod", unknownSocket)}, resources.Client{Namespace: "prod", OnDemand: true}.Scopes()...)
	scopes, u := m.c.AddTLS(m.dir, "prod", unknownSocket, plain, caller)
	m.publish(u)
	seen := func(t xds.Type, name string) *xds.Resource {
		for _, scope := range scopes {
			if r := m.published[xds.ID{Type: t, Name: name, Scope: scope}]; r != nil {
				return r
			}
		}
		m.t.Fatalf("a %s sidecar has no %s %s", caller, t, name)
		return nil
	}
	return func(name string) string {
		c := decode(m.t, seen(xds.Cluster, name), &clusterv3.Cluster{})
		cla := c.GetLoadAssignment()
		if cla == nil {
			cla = decode(m.t, seen(xds.Endpoint, name), &endpointv3.ClusterLoadAssignment{})
		}
		var all []string
		for _, l := range cla.GetEndpoints() {
			for _, e := range l.GetLbEndpoints() {
				a := e.GetEndpoint().GetAddress()
				text := a.GetPipe().GetPath() + a.GetSocketAddress().GetAddress()
				if e.GetEndpoint().GetHostname() != "" && len(c.GetTransportSocketMatches()) > 0 {
					text += "+tls"
				}
				all = append(all, text)
			}
		}
		return strings.Join(all, " ")
	}
}

func TestEachKindOfClusterFollowsTheTLSModesOfBothSides(t *testing.T) {
	const off, permissive, strict = nodecache.TLSDisabled, nodecache.TLSPermissive, nodecache.TLSStrict
	m, port, web := newMesh(t, "prod"), nodecache.ServicePort{Name: "grpc", Port: 80}, nodecache.Name{Namespace: "prod", Name: "web"}
	m.serviceWithIP("prod/web", "10.96.0.1", port)
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), serves(50051, "pkg.A"))
	b := *m.dir.Pod("a")
	b.UID, b.Name, b.Addr = "b", "b", netip.MustParseAddr("10.0.0.2")
	m.dir.UpsertPod(&b)
	m.slices("prod", "web", port, "a", "b")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.compile()
	m.requestClusters(1, "at/web/pkg.A")
	plain := maps.Clone(m.published)
	sidecars := []func(string) string{m.tlsSidecar(resources.PermissiveCaller), m.tlsSidecar(resources.UncertifiedCaller), m.tlsSidecar(resources.StrictCaller)}
	created := time.Unix(1700000000, 0)
	for _, c := range []struct {
		a, b        nodecache.TLSMode
		uncertified time.Time
		want        [3]string // per sidecar
	}{
		{off, off, time.Time{}, [3]string{"1 2 ClusterIP", "1 2 ClusterIP", "@fingerpost-no-tls"}},
		{off, permissive, time.Time{}, [3]string{"1 2+tls ClusterIP", "1 2 ClusterIP", "2+tls"}},
		{permissive, strict, time.Time{}, [3]string{"1+tls 2+tls", "1 2+tls", "1+tls 2+tls"}},
		{permissive, strict, created.Add(time.Second), [3]string{"1+tls 2+tls", "1 2+tls", "1+tls 2+tls"}},
		{permissive, strict, created, [3]string{"1 2+tls", "1 2+tls", "1+tls 2+tls"}},
	} {
		for uid, mode := range map[string]nodecache.TLSMode{"a": c.a, "b": c.b} {
			p := *m.dir.Pod(uid)
			p.TLS, p.Created = mode, created
			m.dir.UpsertPod(&p)
		}
		m.compile()
		m.publish(m.c.SetUncertifiedSince(m.dir, c.uncertified))
		for i, addresses := range sidecars {
			for cluster, want := range map[string]string{"at/web/pkg.A": c.want[i], "backend/prod/web/80": c.want[i], "prod/pkg.A": strings.TrimSuffix(c.want[i], " ClusterIP")} {
				if got := strings.NewReplacer("10.0.0.", "", "10.96.0.1", "ClusterIP").Replace(addresses(cluster)); got != want {
					t.Errorf("%v and %v, sidecar %d: %s has %q, want %q", c.a, c.b, i, cluster, got, want)
				}
			}
		}
		for id, r := range plain {
			if m.published[id].Version != r.Version {
				t.Errorf("%v has changed for clients without TLS", id)
			}
		}
	}

	m.dir.UpsertSlice(&nodecache.EndpointSlice{
		UID: "early", Namespace: "prod", Name: "early", Service: "web", Ports: []nodecache.EndpointPort{{Name: "grpc", Port: 50051}},
		Endpoints: []nodecache.Endpoint{endpoint("c", "10.0.0.3")},
	})
	m.compile()
	m.expect("an endpoint whose pod is not known yet", sidecars[0]("at/web/pkg.A"), "10.0.0.1 10.0.0.2+tls 10.0.0.3+tls")

	m.serviceWithIP("prod/empty", "10.96.0.2", port)
	m.compile()
	m.requestClusters(1, "at/empty/pkg.A")
	m.expect("a permissive sidecar without endpoints", sidecars[0]("at/empty/pkg.A"), unknownSocket+" 10.96.0.2")
	m.expect("a strict sidecar without endpoints", sidecars[2]("at/empty/pkg.A"), unknownSocket)
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, []string{"at/web/pkg.A", "at/empty/pkg.A"}))
	for id := range m.published {
		if strings.HasPrefix(id.Name, "at/") {
			t.Errorf("%v stays", id)
		}
	}
}

func TestStrictSidecarCallsNoExternalName(t *testing.T) {
	m := newMesh(t, "prod")
	addresses := m.tlsSidecar(resources.StrictCaller)
	service := externalName(0, "pay.example.com")
	m.dir.UpsertService(service)
	m.compile()
	m.expect("addresses", addresses("prod/"+service.Declared[0].Services[0]), "@fingerpost-no-tls")
}
