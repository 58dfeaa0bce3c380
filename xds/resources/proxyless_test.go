package resources_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// addProxylessNames subscribes a proxyless client in prod to listener and cluster names.
func (m *mesh) addProxylessNames(names ...string) {
	m.t.Helper()
	for _, name := range names {
		t := typeOf(name)
		if !resources.IsProxylessName(t, name) {
			m.t.Errorf("%s may not be dialled", name)
		}
		m.publish(m.c.AddProxylessNames(m.dir, "prod", t, []string{name}))
	}
}

func (m *mesh) removeProxylessNames(names ...string) {
	for _, name := range names {
		m.publish(m.c.RemoveProxylessNames("prod", typeOf(name), []string{name}))
	}
}

func typeOf(name string) xds.Type {
	if strings.HasPrefix(name, "backend/") || strings.HasPrefix(name, "nobody:") {
		return xds.Cluster
	}
	return xds.Listener
}

// listenerRoutes returns the routes of a listener, as a proxyless client of prod sees them.
func (m *mesh) listenerRoutes(name string) string {
	m.t.Helper()
	for _, scope := range []xds.Scope{xds.ProxylessScope("prod"), xds.APIScope("prod")} {
		r := m.published[xds.ID{Type: xds.Listener, Name: name, Scope: scope}]
		if r == nil {
			continue
		}
		hcm := &hcmv3.HttpConnectionManager{}
		if err := decode(m.t, r, &listenerv3.Listener{}).GetApiListener().GetApiListener().UnmarshalTo(hcm); err != nil {
			m.t.Fatal(err)
		}
		var out []string
		for _, route := range hcm.GetRouteConfig().GetVirtualHosts()[0].GetRoutes() {
			out = append(out, route.GetMatch().GetPrefix()+" "+route.GetRoute().GetCluster())
		}
		return strings.Join(out, ", ")
	}
	return "silence"
}

// clusterEndpoints returns the endpoints of a cluster that a proxyless client requested.
func (m *mesh) clusterEndpoints(name string) string {
	m.t.Helper()
	r := m.published[xds.ID{Type: xds.Endpoint, Name: name, Scope: xds.ProxylessScope("prod")}]
	if r == nil {
		return "silence"
	}
	var out []string
	for _, l := range decode(m.t, r, &endpointv3.ClusterLoadAssignment{}).GetEndpoints() {
		for _, e := range l.GetLbEndpoints() {
			a := e.GetEndpoint().GetAddress().GetSocketAddress()
			out = append(out, fmt.Sprintf("%s:%d", a.GetAddress(), a.GetPortValue()))
		}
	}
	return strings.Join(out, " ")
}

// newProxylessMesh has a Service with two pods that serve different gRPC services.
func newProxylessMesh(t *testing.T) *mesh {
	m := newMesh(t)
	one := m.pod("web-0", "10.0.0.1", nodecache.Serving)
	two := m.pod("web-1", "10.0.0.2", nodecache.Serving)
	grpc := nodecache.ServicePort{Name: "grpc", Port: 50051}
	m.serviceWithIP("prod/web", "10.96.0.1", grpc)
	m.slices("prod", "web", grpc, "web-0", "web-1") // their ports are 1000 and 1001
	m.collect(one, serves(1000, "pkg.A", "pkg.B", "grpc.health.v1.Health"))
	m.collect(two, serves(1001, "pkg.A"))
	m.compile()
	m.publish(m.c.MarkSynced())
	return m
}

func TestProxylessListenerHasARouteForEachGRPCServiceAndADefault(t *testing.T) {
	m := newProxylessMesh(t)
	const web = "/pkg.A/ backend/prod/web/50051/pkg.A, /pkg.B/ backend/prod/web/50051/pkg.B, / backend/prod/web/50051"
	for _, name := range []string{"web.prod:50051", "web", "web.prod", "web.prod.svc:50051", "web.prod.svc.cluster.local", "web.prod.svc.cluster.local.:50051", "10.96.0.1:50051"} {
		m.addProxylessNames(name)
		m.expect(name, m.listenerRoutes(name), web)
	}
	m.addProxylessNames("backend/prod/web/50051/pkg.A", "backend/prod/web/50051/pkg.B", "backend/prod/web/50051", "backend/prod/web/50051/pkg.Else")
	m.expect("of both", m.clusterEndpoints("backend/prod/web/50051/pkg.A"), "10.0.0.1:1000 10.0.0.2:1001 10.96.0.1:50051")
	m.expect("of one", m.clusterEndpoints("backend/prod/web/50051/pkg.B"), "10.0.0.1:1000")
	m.expect("of all that is ready", m.clusterEndpoints("backend/prod/web/50051"), "10.0.0.1:1000 10.0.0.2:1001 10.96.0.1:50051")
	m.expect("of nobody", m.clusterEndpoints("backend/prod/web/50051/pkg.Else"), "")

	// A new pod changes only endpoints, regardless of its discovery state.
	m.pod("web-2", "10.0.0.3", nodecache.Serving)
	m.slices("prod", "web", nodecache.ServicePort{Name: "grpc", Port: 50051}, "web-0", "web-1", "web-2")
	for _, r := range m.compile().Set {
		if r.Type != xds.Endpoint {
			t.Errorf("%v changes", r.ID)
		}
	}
	m.expect("with the new one", m.clusterEndpoints("backend/prod/web/50051/pkg.B"), "10.0.0.1:1000 10.0.0.3:1002")
	m.collect(nodecache.OwnerKey{UID: "rs-web-2"}, serves(1002, "pkg.C"))
	m.compile()
	m.expect("web", m.listenerRoutes("web"), "/pkg.A/ backend/prod/web/50051/pkg.A, /pkg.B/ backend/prod/web/50051/pkg.B, /pkg.C/ backend/prod/web/50051/pkg.C, / backend/prod/web/50051")
	m.expect("without the new one", m.clusterEndpoints("backend/prod/web/50051/pkg.B"), "10.0.0.1:1000")
}

func TestReleasedProxylessNamesAreRemoved(t *testing.T) {
	m := newProxylessMesh(t)
	before := len(m.published)
	names := []string{"web.prod:50051", "nosuch:1", "pkg.A", "Pkg.Nosuch", "backend/prod/web/50051", "backend/prod/web/50051/pkg.A", "nobody:nosuch:1"}
	m.addProxylessNames(names...)
	m.addProxylessNames("web.prod:50051")
	m.removeProxylessNames(names...)
	m.expect("still dialled", fmt.Sprint(len(m.published)-before), "1")
	m.removeProxylessNames("web.prod:50051", "web.prod:50051", "never.dialled")
	m.expect("left", fmt.Sprint(len(m.published)-before), "0")
	m.serviceWithIP("prod/nosuch", "10.96.0.2", nodecache.ServicePort{Port: 1})
	m.expect("changes", fmt.Sprint(len(m.compile().Set)), "0")
}

func TestNameWithoutServiceGetsAPlaceholderOnceEverythingIsKnown(t *testing.T) {
	m := newMesh(t)
	key := m.pod("web-0", "10.0.0.1", nodecache.Serving)
	m.compile()
	names := []string{"web.prod:50051", "web.prod", "pkg.A", "pkg.B"}
	m.addProxylessNames(names...)
	for _, name := range names {
		m.expect(name+" before all is heard of", m.listenerRoutes(name), "silence")
	}
	m.publish(m.c.MarkSynced())
	// No gRPC service has a port in its name.
	m.expect("a Service", m.listenerRoutes("web.prod:50051"), "/ backend/prod/web/50051")
	for _, name := range names[1:] {
		m.expect(name+" while a pod may serve it", m.listenerRoutes(name), "silence")
	}
	m.collect(key, serves(1000, "pkg.A"))
	m.compile()
	m.expect("served", m.listenerRoutes("pkg.A"), "/pkg.A/ prod/pkg.A")
	m.expect("served by nobody", m.listenerRoutes("pkg.B"), "/pkg.B/ prod/pkg.B")
	m.expect("no Service", m.listenerRoutes("web.prod"), "/ backend/prod/web/80")
	m.expect("its endpoints", m.clusterEndpoints("prod/pkg.B"), "")
	m.addProxylessNames("10.96.7.7:80", "nobody:10.96.7.7:80", "Pkg_X:80")
	m.expect("an address", m.listenerRoutes("10.96.7.7:80"), "/ nobody:10.96.7.7:80")
	m.expect("its endpoints", m.clusterEndpoints("nobody:10.96.7.7:80"), "")
	m.expect("no name of anybody", m.listenerRoutes("Pkg_X:80"), "/ nobody:Pkg_X:80")

	// The Service is created, deleted and created again.
	for range 2 {
		two := m.pod("web-1", "10.0.0.2", nodecache.Serving)
		m.compile()
		m.expect("while the new pod may serve it", m.listenerRoutes("pkg.B"), "/pkg.B/ prod/pkg.B")
		m.collect(two, serves(1000, "pkg.B"))
		m.compile()
		m.expect("new", m.listenerRoutes("pkg.B"), "/pkg.B/ prod/pkg.B")
		m.collect(two, serves(1000, "pkg.C"))
		m.compile()
		m.expect("gone", m.listenerRoutes("pkg.B"), "/pkg.B/ prod/pkg.B")
		m.dir.RemovePod("web-1")
		m.compile()
	}
	grpc := nodecache.ServicePort{Name: "grpc", Port: 50051}
	for range 2 {
		m.serviceWithIP("prod/web", "10.96.0.1", grpc)
		m.compile()
		m.expect("a new Service", m.listenerRoutes("web.prod:50051"), "/ backend/prod/web/50051")
		m.slices("prod", "web", grpc, "web-0")
		m.compile()
		m.expect("with pods", m.listenerRoutes("web.prod"), "/pkg.A/ backend/prod/web/50051/pkg.A, / backend/prod/web/50051")
		m.dir.RemoveService(nodecache.Name{Namespace: "prod", Name: "web"})
		m.compile()
		m.expect("a Service that went", m.listenerRoutes("web.prod:50051"), "/ backend/prod/web/50051")
		m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "web-web-0"})
		m.expect("a Service that went, without a port", m.listenerRoutes("web.prod"), "/ backend/prod/web/80")
	}
}

// A Service name resolves to the Service, even if a gRPC service had the name first.
func TestServiceGoesBeforeAGRPCServiceOfItsName(t *testing.T) {
	m := newProxylessMesh(t)
	odd := m.pod("odd", "10.0.0.9", nodecache.Serving)
	m.collect(odd, serves(1000, "web.prod", "Web.prod"))
	m.compile()
	m.addProxylessNames("web.prod", "Web.prod", "Web.PROD:50051")
	if got := m.listenerRoutes("web.prod"); !strings.HasSuffix(got, "/ backend/prod/web/50051") {
		t.Errorf("web.prod leads to %s", got)
	}
	m.expect("by its capital letter", m.listenerRoutes("Web.prod"), "/Web.prod/ prod/Web.prod")
	// No gRPC service has a port in its name, and DNS ignores case.
	m.expect("with a port", m.listenerRoutes("Web.PROD:50051"), m.listenerRoutes("web.prod"))
	m.dir.RemoveService(nodecache.Name{Namespace: "prod", Name: "web"})
	m.compile()
	m.expect("without the Service", m.listenerRoutes("web.prod"), "/web.prod/ prod/web.prod")
	m.expect("without the Service, with a port", m.listenerRoutes("Web.PROD:50051"), "/ backend/prod/web/50051")
	m.addProxylessNames("None.PROD:50051")
	m.expect("of nobody, with a port", m.listenerRoutes("None.PROD:50051"), "/ backend/prod/none/50051")
}

func TestInvalidProxylessNames(t *testing.T) {
	for _, c := range []struct {
		t     xds.Type
		names []string
	}{
		{xds.Listener, []string{"", "egress", "egress6", strings.Repeat("x", 301), "\xff"}},
		{xds.Cluster, []string{
			"", "prod/pkg.A", "at/web/pkg.A", "backend/prod/web", "backend/prod/web/0", "backend/prod/web/080", "backend/prod/web/65536", "backend/prod/web/80/",
			"backend/prod/web/80/pkg-A", "backend/prod/web/80/pkg.A/B", "backend/Prod/web/80", "backend/prod/web/80/" + strings.Repeat("x", 256), "nobody:" + strings.Repeat("x", 301),
		}},
		{xds.Endpoint, []string{"backend/prod/web/80"}},
		{xds.Route, []string{"egress"}},
	} {
		if i := slices.IndexFunc(c.names, func(n string) bool { return resources.IsProxylessName(c.t, n) }); i >= 0 {
			t.Errorf("%s %.40q may be dialled", c.t, c.names[i])
		}
	}
}
