package resources_test

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// anyPod serves pkg.S on ports 1000, 2000 and 3000.
func (m *mesh) anyPod(uid, addr string, edits ...func(*nodecache.Pod)) {
	m.t.Helper()
	key := nodecache.OwnerKey{UID: "rs-" + uid}
	p := podtest.Cached(uid, uid, key, netip.MustParseAddr(addr), 1000, 2000, 3000)
	p.Node = ""
	for _, edit := range edits {
		edit(p)
	}
	info := &nodecache.Info{}
	for _, port := range []uint16{1000, 2000, 3000} {
		info.Ports = append(info.Ports, nodecache.PortInfo{Port: port, State: nodecache.PortServes, Services: []nodecache.Service{{Name: "pkg.S"}}})
	}
	if err := m.dir.Commit(m.dir.UpsertPod(p), info); err != nil {
		m.t.Fatal(err)
	}
}

func portNamed(p *nodecache.Pod) { p.Hints[2].Why = nodecache.WhyAnnotation } // port 3000

// serviceForPort adds a Service for the port of the pods.
func (m *mesh) serviceForPort(name string, target uint16, pods ...string) {
	m.dir.UpsertService(&nodecache.KubeService{UID: name, Namespace: "prod", Name: name, Type: "ClusterIP", Selects: true, Ports: []nodecache.ServicePort{api}})
	s := &nodecache.EndpointSlice{UID: name, Namespace: "prod", Name: name + "-1", Service: name, Ports: []nodecache.EndpointPort{{Name: "api", Port: target}}}
	for _, uid := range pods {
		s.Endpoints = append(s.Endpoints, nodecache.Endpoint{Pod: uid, Ready: true, Serving: true})
	}
	m.dir.UpsertSlice(s)
}

// endpointsByPath returns the addresses for calls addressed only by the name pkg.S.
func (m *mesh) endpointsByPath() string { return strings.Join(m.addrs("prod", "pkg.S"), " ") }

func TestPortOfTheNamedServiceGoesBeforeAllOthers(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1", portNamed)
	m.serviceForPort("web", 2000, "a")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.compile()
	m.expect("by the Service", m.backends("prod"), "prod/web/80 [10.0.0.1:2000 HEALTHY]")
	m.expect("by the path alone", m.endpointsByPath(), "10.0.0.1:3000 HEALTHY")
}

func TestPortOfTheAnnotationGoesBeforeOneBehindAService(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1", portNamed)
	m.serviceForPort("web", 2000, "a")
	m.compile()
	m.expect("called", m.endpointsByPath(), "10.0.0.1:3000 HEALTHY")
}

func TestPortBehindAServiceGoesBeforeTheLowest(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1")
	m.serviceForPort("web", 2000, "a")
	m.compile()
	m.expect("called", m.endpointsByPath(), "10.0.0.1:2000 HEALTHY")
}

func TestLowestPortThatAnsweredIsTheLastChoice(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1")
	m.compile()
	m.expect("called", m.endpointsByPath(), "10.0.0.1:1000 HEALTHY")
}

// The pod has three ports, two addresses, and two Services for two of the ports.
func TestPodHasOneAddressInACluster(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1", func(p *nodecache.Pod) { p.More = []netip.Addr{netip.MustParseAddr("fd00::1")} })
	m.serviceForPort("web", 3000, "a")
	m.serviceForPort("canary", 2000, "a")
	six := *m.dir.Service(web).Slices[0]
	six.Name, six.UID = "web-6", "web-6"
	m.dir.UpsertSlice(&six)
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.compile()
	m.expect("called", m.endpointsByPath(), "10.0.0.1:2000 HEALTHY")
	m.expect("backends", m.backends("prod"), "prod/web/80 [10.0.0.1:3000 HEALTHY]")
}

// headless adds a headless Service.
func (m *mesh) headless(name string, ports []nodecache.ServicePort, s *nodecache.EndpointSlice) {
	m.dir.UpsertService(&nodecache.KubeService{UID: name, Namespace: "prod", Name: name, Type: "ClusterIP", Selects: true, Headless: true, Ports: ports})
	s.UID, s.Namespace, s.Name, s.Service = name, "prod", name+"-1", name
	m.dir.UpsertSlice(s)
}

func endpointsOf(pods ...string) (es []nodecache.Endpoint) {
	for _, uid := range pods {
		es = append(es, nodecache.Endpoint{Pod: uid, Ready: true, Serving: true})
	}
	return es
}

func TestHeadlessServiceIsAllItsPods(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	for i, uid := range []string{"a", "b", "c"} {
		m.pod(uid, "10.0.0."+string(rune('1'+i)), []nodecache.PodState{nodecache.Serving, nodecache.Serving, nodecache.Draining}[i])
	}
	m.headless("canary", []nodecache.ServicePort{rpc}, &nodecache.EndpointSlice{
		Ports: []nodecache.EndpointPort{{Name: "grpc", Port: 1000}}, Endpoints: endpointsOf("a", "b", "c"),
	})
	m.route(httpRoute("prod", "r", web, to(canary, 80)))
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/canary/80 [10.0.0.1:1000 HEALTHY 10.0.0.2:1000 HEALTHY 10.0.0.3:1000 DRAINING]")
	if o := m.dir.Owner(nodecache.OwnerKey{UID: "rs-b"}); len(o.Behind) != 1 || len(o.Behind[0].Hints) != 1 || o.Behind[0].Hints[0].Port != 1000 {
		t.Errorf("a headless Service hints as another one: %+v", o.Behind)
	}
}

func TestHeadlessServiceWithoutPortsHasEveryPort(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	m.anyPod("a", "10.0.0.1")
	m.pod("b", "10.0.0.2", nodecache.Serving)
	m.headless("canary", nil, &nodecache.EndpointSlice{AnyPort: true, Endpoints: endpointsOf("a", "b")})
	rule := to(canary, 2000)
	rule.Backends = append(rule.Backends, nodecache.RouteBackend{Service: canary, Port: 3000, Weight: 1})
	m.route(httpRoute("prod", "r", web, rule))
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/canary/2000 [10.0.0.1:2000 HEALTHY 10.0.0.2:2000 HEALTHY] prod/canary/3000 [10.0.0.1:3000 HEALTHY 10.0.0.2:3000 HEALTHY]")
	m.expect("called", m.endpointsByPath(), "10.0.0.1:1000 HEALTHY")
	// A headless Service with ports has only these.
	m.headless("canary", []nodecache.ServicePort{{Port: 2000}}, &nodecache.EndpointSlice{AnyPort: true, Endpoints: endpointsOf("a")})
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/canary/2000 [10.0.0.1:2000 HEALTHY]")
}

// A pod that is not Ready gets calls if all its Services publish it.
func TestPublishedPodsAreBackends(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	m.anyPod("a", "10.0.0.1")
	m.pod("b", "10.0.0.2", nodecache.Serving)
	m.headless("canary", []nodecache.ServicePort{api}, &nodecache.EndpointSlice{Ports: []nodecache.EndpointPort{{Name: "api", Port: 2000}}, Endpoints: endpointsOf("a", "b")})
	publishing := *m.dir.Service(canary).KubeService
	publishing.NotReady = true
	m.dir.UpsertService(&publishing)
	a := *m.dir.Pod("a")
	a.State, a.Reason = nodecache.Absent, nodecache.ReasonNotReady
	m.dir.UpsertPod(&a)
	m.route(httpRoute("prod", "r", web, to(canary, 80)))
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/canary/80 [10.0.0.1:2000 HEALTHY 10.0.0.2:2000 HEALTHY]")
	m.expect("called", m.endpointsByPath(), "10.0.0.1:2000 HEALTHY")
}

func TestAddressesOfAServiceWithoutASelectorAreBackendsAndAnOwner(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	m.dir.UpsertService(&nodecache.KubeService{
		UID: "uid-bank", Namespace: "prod", Name: "canary", Type: "ClusterIP", Ports: []nodecache.ServicePort{api},
		Declared: []nodecache.Declared{{Services: []string{"pkg.S"}}},
	})
	m.dir.UpsertSlice(&nodecache.EndpointSlice{
		UID: "s", Namespace: "prod", Name: "s", Service: "canary", Ports: []nodecache.EndpointPort{{Name: "api", Port: 2000}},
		Endpoints: []nodecache.Endpoint{{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Ready: true, Serving: true}},
	})
	m.route(httpRoute("prod", "r", web, to(canary, 80)))
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/canary/80 [192.0.2.1:2000 HEALTHY]")
	m.expect("called", m.endpointsByPath(), "192.0.2.1:2000 HEALTHY")
}

// externalName returns an ExternalName Service that declares pkg.S, created in the given minute.
func externalName(minute int, host string) *nodecache.KubeService {
	return &nodecache.KubeService{
		UID: "uid-outside", Namespace: "prod", Name: "outside", Type: "ExternalName", External: host,
		Created:  time.Date(2026, 5, 1, 12, minute, 0, 0, time.UTC),
		Declared: []nodecache.Declared{{Port: 443, Services: []string{"pkg.S"}}},
	}
}

// followedName returns the DNS name that the cluster of pkg.S follows; empty if its endpoints are
// pods.
func (m *mesh) followedName(ns string) string {
	m.t.Helper()
	c := m.cluster(ns, "pkg.S")
	hasCLA := m.cla(ns, "pkg.S") != nil
	switch c.GetType() {
	case clusterv3.Cluster_EDS:
		if !hasCLA || c.GetLoadAssignment() != nil {
			m.t.Errorf("an EDS cluster with a CLA: %v, and %v", hasCLA, c.GetLoadAssignment())
		}
		return ""
	case clusterv3.Cluster_LOGICAL_DNS:
		if hasCLA || c.GetEdsClusterConfig() != nil {
			m.t.Errorf("a cluster of a DNS name with a CLA: %v, and %v", hasCLA, c.GetEdsClusterConfig())
		}
	}
	// gRPC accepts one locality with one endpoint only (gRFC A37).
	ls := c.GetLoadAssignment().GetEndpoints()
	if len(ls) != 1 || len(ls[0].GetLbEndpoints()) != 1 || ls[0].GetLoadBalancingWeight().GetValue() != 1 {
		m.t.Fatalf("load assignment %v", c.GetLoadAssignment())
	}
	a := ls[0].GetLbEndpoints()[0].GetEndpoint().GetAddress().GetSocketAddress()
	return a.GetAddress() + " " + c.GetDnsLookupFamily().String()
}

func TestExternalNameIsADNSClusterWhileItProvides(t *testing.T) {
	m := newMesh(t, "prod")
	m.anyPod("a", "10.0.0.1")
	m.serviceForPort("web", 1000, "a") // unknown age ranks last
	m.compile()
	pods := m.cluster("prod", "pkg.S").String()
	m.dir.UpsertService(externalName(1, "bank.example.com"))
	m.compile()
	m.expect("of the older Service", m.followedName("prod"), "bank.example.com. ALL")
	v := m.c.Services()[0]
	if len(v.Endpoints) != 1 || v.Endpoints[0].Address != "bank.example.com:443" || v.Endpoints[0].Pod != "" || v.Endpoints[0].State != "serving" ||
		!slices.Equal(v.Owners, []string{"uid-outside/"}) || !slices.Equal(v.Claimants, []string{"rs-a/"}) {
		t.Errorf("view %+v", v)
	}

	// Pods change nothing.
	m.anyPod("b", "10.0.0.2")
	m.serviceForPort("web", 1000, "a", "b")
	m.dir.RemovePod("a")
	before := maps.Clone(m.published)
	m.compile()
	if !maps.Equal(before, m.published) {
		t.Errorf("pods change %v to %v", before, m.published)
	}
	m.dir.UpsertService(externalName(1, "localhost"))
	m.compile()
	m.expect("another host", m.followedName("prod"), "localhost ALL")

	// Now the Service of the pods is the older one.
	old := *m.dir.Service(web).KubeService
	old.Created = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	m.dir.UpsertService(&old)
	m.compile()
	m.expect("of pods", m.followedName("prod"), "")
	m.expect("called", m.endpointsByPath(), "10.0.0.2:1000 HEALTHY")
	if got := m.cluster("prod", "pkg.S").String(); got != pods {
		t.Errorf("the cluster of pods is another one:\n%s\n%s", got, pods)
	}
	// The pods' workload stays the provider after its last pod, as long as its services are
	// remembered.
	m.dir.RemovePod("b")
	m.compile()
	m.expect("scaled to zero", m.followedName("prod")+m.endpointsByPath(), "")
	m.dir.Expire(time.Now().Add(time.Hour))
	m.compile()
	m.expect("forgotten", m.followedName("prod"), "localhost ALL")

	// Once the Service is deleted, its external name is no longer called.
	m.dir.RemoveService(nodecache.Name{Namespace: "prod", Name: "outside"})
	m.compile()
	m.expect("removed", m.followedName("prod")+m.endpointsByPath(), "")
}

func TestExternalNameIsExportedAsItsServiceSays(t *testing.T) {
	m := newMesh(t, "prod", "shop", "other")
	f := externalName(1, "bank.example.com")
	f.Export = "shop"
	m.dir.UpsertService(f)
	m.compile()
	for ns, want := range map[string]string{"prod": "bank.example.com. ALL", "shop": "bank.example.com. ALL"} {
		m.expect(ns, m.followedName(ns), want)
	}
	if m.cluster("other", "pkg.S") != nil {
		t.Error("it is exported to everybody")
	}
}

// An external name can point to an address that only the caller's sidecar can reach.
func TestNoRouteFollowsAnExternalName(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	f := externalName(1, "bank.example.com")
	f.Ports = []nodecache.ServicePort{api}
	m.dir.UpsertService(f)
	m.route(httpRoute("prod", "r", web, to(f.Key(), 80)))
	m.compile()
	m.expect("backends", m.backends("prod"), "")
	if got := m.hosts("prod")[0].GetRoutes()[0].GetDirectResponse().GetStatus(); got != 500 {
		t.Errorf("calls end with %d", got)
	}
}
