package resources_test

import (
	"slices"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

const unknownSocket = "/run/fingerpost/unknown.sock"

func (m *mesh) requestClusters(room int, names ...string) []string {
	m.t.Helper()
	u, known := m.c.RequestClusters(m.dir, "prod", unknownSocket, names, room)
	m.publish(u)
	return known
}

// requestedClusters returns the clusters that clients of prod have requested, with their addresses.
func (m *mesh) requestedClusters() string {
	m.t.Helper()
	return m.clustersIn(xds.DemandScope("prod"), func(name string) string {
		return strings.TrimSuffix(strings.TrimPrefix(name, "at/"), "/pkg.A")
	})
}

func (m *mesh) placeholders() (names []string) {
	for id, r := range m.published {
		if id.Scope == xds.FallbackScope("prod", unknownSocket) {
			names = append(names, id.Name)
			c := decode(m.t, r, &clusterv3.Cluster{})
			if got := c.GetLoadAssignment().GetEndpoints()[0].GetLbEndpoints()[0].GetEndpoint().GetAddress().GetPipe().GetPath(); c.GetType() != clusterv3.Cluster_STATIC || got != unknownSocket {
				m.t.Errorf("%s leads to %q", id.Name, got)
			}
		}
	}
	slices.Sort(names)
	return names
}

// A requested cluster is updated whenever an input of its name resolution changes.
func TestRequestedClusterFollowsItsAuthority(t *testing.T) {
	m := newMesh(t, "prod")
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	name := func(n string) nodecache.Name { return nodecache.Name{Namespace: "prod", Name: n} }
	m.requestClusters(100, "at/web/pkg.A", "at/10.96.0.1:80/pkg.A", "at/10.0.0.1:7/pkg.A", "at/a.db/pkg.A")
	for _, step := range []struct {
		what string
		do   func()
		want string
	}{
		{"nothing is there", func() {}, ""},
		{"a pod, by its address", func() { m.pod("a", "10.0.0.1", nodecache.Serving) }, "10.0.0.1:7=10.0.0.1:7"},
		{"it has another", func() { m.pod("a", "10.0.0.2", nodecache.Serving) }, ""},
		{"and the first again", func() { m.pod("a", "10.0.0.1", nodecache.Serving) }, "10.0.0.1:7=10.0.0.1:7"},
		{"a Service without pods", func() { m.serviceWithIP("prod/web", "10.96.0.9", port) }, "10.0.0.1:7=10.0.0.1:7 web="},
		{"its pod", func() { m.slices("prod", "web", port, "a") }, "10.0.0.1:7=10.0.0.1:7 web=10.0.0.1:1000"},
		{"it has the other address", func() { m.serviceWithIP("prod/web", "10.96.0.1", port) },
			"10.0.0.1:7=10.0.0.1:7 10.96.0.1:80=10.0.0.1:1000 web=10.0.0.1:1000"},
		{"a headless one", func() { m.serviceWithIP("prod/db", "", port); m.slices("prod", "db", port, "a") },
			"10.0.0.1:7=10.0.0.1:7 10.96.0.1:80=10.0.0.1:1000 a.db=10.0.0.1:1000 web=10.0.0.1:1000"},
		{"the pod is known to lack it, on the port of the Services", func() { m.collect(nodecache.OwnerKey{UID: "rs-a"}, serves(1000, "pkg.B")) },
			"10.0.0.1:7=10.0.0.1:7"},
		{"and to serve it", func() { m.collect(nodecache.OwnerKey{UID: "rs-a"}, serves(1000, "pkg.A")) },
			"10.0.0.1:7=10.0.0.1:7 10.96.0.1:80=10.0.0.1:1000 a.db=10.0.0.1:1000 web=10.0.0.1:1000"},
		{"the Service has gone, and open connections keep its pod", func() { m.dir.RemoveService(name("web")) },
			"10.0.0.1:7=10.0.0.1:7 10.96.0.1:80=10.0.0.1:1000 a.db=10.0.0.1:1000 web=10.0.0.1:1000"},
		{"the headless one has an address", func() { m.serviceWithIP("prod/db", "10.96.0.1", port) },
			"10.0.0.1:7=10.0.0.1:7 10.96.0.1:80=10.0.0.1:1000 web=10.0.0.1:1000"},
		{"the pod has gone", func() { m.dir.RemovePod("a") }, "10.96.0.1:80="},
	} {
		step.do()
		m.compile()
		if got := m.requestedClusters(); got != step.want {
			t.Errorf("%s: %s\nwant %s", step.what, got, step.want)
		}
	}
}

func TestRequestedClustersStayWhileAClientRequestsThem(t *testing.T) {
	m := newMesh(t, "prod")
	m.serviceWithIP("prod/web", "10.96.0.1", nodecache.ServicePort{Name: "grpc", Port: 80})
	m.pod("a", "10.0.0.1", nodecache.Serving)
	m.slices("prod", "web", nodecache.ServicePort{Name: "grpc", Port: 80}, "a")
	m.compile()
	names := []string{"at/web/pkg.A", "prod/pkg.Nobody"}
	if got := m.requestClusters(1, names...); !slices.Equal(got, names) {
		t.Errorf("known are %v", got)
	}
	if got := m.requestClusters(1, names...); !slices.Equal(got, names) {
		t.Errorf("of another client known are %v", got)
	}
	if got := len(names) - len(m.c.ServedClusters("prod", names)); got != 1 {
		t.Errorf("%d names are nobody's", got)
	}
	if got := m.placeholders(); !slices.Equal(got, names) {
		t.Errorf("what stands in is there for %v", got)
	}
	// Nonexistent clusters beyond the limit, and names that no sidecar can request.
	if got := m.requestClusters(1, "prod/x.A", "prod/x.B", "at/none/x.C", "at/web/x.D", "other/x.E", "unresolved", "backend/prod/web/80", "prod/x/E", "at//", "at/web/1x"); !slices.Equal(got, []string{"prod/x.A", "at/web/x.D"}) {
		t.Errorf("known are %v", got)
	}
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, []string{"prod/x.A", "at/web/x.D"}))
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, names))
	if got := m.placeholders(); !slices.Equal(got, names) || m.requestedClusters() != "web=10.0.0.1:1000" {
		t.Errorf("what stands in is there for %v, clusters are %s", got, m.requestedClusters())
	}
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, names))
	if got := m.placeholders(); len(got) != 0 || m.requestedClusters() != "" {
		t.Errorf("left are %v and %s", got, m.requestedClusters())
	}
	m.dir.RemovePod("a")
	if u := m.compile(); len(u.Set) != 0 {
		t.Errorf("nobody asks, and %v is made", u.Set)
	}
	if found, lost := m.c.CountRequestedClusters(); found+lost != 0 {
		t.Errorf("%d found and %d lost", found, lost)
	}
}
