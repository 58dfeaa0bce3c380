package resources_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// endpoint returns the endpoint of a pod in a slice.
func endpoint(pod, addr string, edits ...func(*nodecache.Endpoint)) nodecache.Endpoint {
	e := nodecache.Endpoint{Pod: pod, Addrs: []netip.Addr{netip.MustParseAddr(addr)}, Node: "n1", Zone: "z1", Ready: true, Serving: true}
	for _, edit := range edits {
		edit(&e)
	}
	return e
}

func unready(e *nodecache.Endpoint)     { e.Ready, e.Serving = false, false }
func terminating(e *nodecache.Endpoint) { e.Ready, e.Terminating = false, true }

// declared adds a pod of workload w that declares pkg.S on port 1000.
func (m *mesh) declared(uid, addr string, edits ...func(*nodecache.Pod)) {
	p := podtest.Cached(uid, "w", nodecache.OwnerKey{UID: "rs"}, netip.MustParseAddr(addr))
	p.OwnerName = "ReplicaSet/w-1"
	p.Declared = []nodecache.Declared{{Port: 1000, Services: []string{"pkg.S"}}}
	for _, edit := range edits {
		edit(p)
	}
	m.dir.UpsertPod(p)
}

// endpoints sets the endpoints of Service web, by one slice.
func (m *mesh) endpoints(es ...nodecache.Endpoint) {
	m.dir.UpsertSlice(&nodecache.EndpointSlice{UID: "s", Namespace: "prod", Name: "web-1", Service: "web", Ports: []nodecache.EndpointPort{{Name: "api", Port: 1000}}, Endpoints: es})
}

func TestEndpointsAreThoseOfEndpointSlices(t *testing.T) {
	notReady := func(p *nodecache.Pod) { p.State, p.Reason = nodecache.Absent, nodecache.ReasonNotReady }
	draining := func(p *nodecache.Pod) { p.State = nodecache.Draining }
	a, b, c := endpoint("a", "10.0.0.1"), endpoint("b", "10.0.0.2"), endpoint("c", "10.0.0.3")
	for _, step := range []struct {
		what          string
		do            func(m *mesh)
		service, name string // expected endpoints by Service name and by gRPC service name
	}{
		{"ready pods of no Service", func(m *mesh) { m.dir.RemoveService(web); m.endpoints() }, "", "10.0.0.1 10.0.0.2"},
		{"ready pods that no slice names", func(m *mesh) { m.endpoints() }, "", "10.0.0.1 10.0.0.2"},
		{"both are ready", func(m *mesh) { m.endpoints(a, b) }, "10.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.2"},
		{"a Service that selects only the leader", func(m *mesh) { m.endpoints(a) }, "10.0.0.1", "10.0.0.1"},
		{"the slice calls one not ready", func(m *mesh) { m.endpoints(a, endpoint("b", "10.0.0.2", unready)) }, "10.0.0.1", "10.0.0.1"},
		{"it has another address there", func(m *mesh) { m.endpoints(a, endpoint("b", "10.9.9.9")) }, "10.0.0.1 10.9.9.9", "10.0.0.1 10.9.9.9"},
		{"the slice names a pod that nobody has heard of", func(m *mesh) { m.endpoints(a, c) }, "10.0.0.1 10.0.0.3", "10.0.0.1"},
		{"the pod's event comes first: not ready", func(m *mesh) { m.endpoints(a, b); m.declared("b", "10.0.0.2", notReady) }, "10.0.0.1", "10.0.0.1"},
		{"the pod's event comes first: deleted", func(m *mesh) { m.endpoints(a, b); m.dir.RemovePod("b") }, "10.0.0.1", "10.0.0.1"},
		{"the pod's event comes first: terminating", func(m *mesh) { m.endpoints(a, b); m.declared("b", "10.0.0.2", draining) }, "10.0.0.1", "10.0.0.1"},
		{"no pod's event brings an endpoint in", func(m *mesh) {
			m.endpoints(a, endpoint("b", "10.0.0.2", unready))
			m.declared("b", "10.0.0.2", notReady)
			m.declared("b", "10.0.0.2")
		}, "10.0.0.1", "10.0.0.1"},
		{"none is ready, and one terminates", func(m *mesh) { m.endpoints(endpoint("a", "10.0.0.1", terminating), endpoint("b", "10.0.0.2", unready)) }, "10.0.0.1", "10.0.0.1"},
		{"a slice without pods", func(m *mesh) { m.endpoints(endpoint("", "192.0.2.1")) }, "192.0.2.1", "10.0.0.1 10.0.0.2"},
		{"pods are published though they are not ready", func(m *mesh) {
			m.dir.UpsertService(&nodecache.KubeService{UID: "web", Namespace: "prod", Name: "web", Type: "ClusterIP", Selects: true, NotReady: true, Ports: []nodecache.ServicePort{api}})
			m.endpoints(a, b)
			m.declared("b", "10.0.0.2", notReady)
		}, "10.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.2"},
		{"calls stay on the node", func(m *mesh) {
			m.dir.UpsertService(&nodecache.KubeService{UID: "web", Namespace: "prod", Name: "web", Type: "ClusterIP", Selects: true, Local: true, Ports: []nodecache.ServicePort{api}})
			m.endpoints(a, endpoint("b", "10.0.0.2"))
			m.declared("b", "10.0.0.2", func(p *nodecache.Pod) { p.Node = "n2" })
		}, "10.0.0.1", "10.0.0.1"},
		{"no port of the pods is the targetPort", func(m *mesh) {
			m.dir.UpsertSlice(&nodecache.EndpointSlice{UID: "s", Namespace: "prod", Name: "web-1", Service: "web", AnyPort: true, Endpoints: []nodecache.Endpoint{a, b}})
		}, "", "10.0.0.1 10.0.0.2"},
	} {
		t.Run(step.what, func(t *testing.T) {
			m := &mesh{world: newWorldOf(t, resources.Options{Here: "n1"}), dir: nodecache.New(nodecache.Options{})}
			m.sub = m.dir.SubscribeServices()
			m.client("prod")
			m.declared("a", "10.0.0.1")
			m.declared("b", "10.0.0.2")
			m.service("prod", "web", api)
			step.do(m)
			m.compile()
			m.requestClusters(1, "at/web/pkg.S")
			healthy := func(addrs []string) string {
				var out []string
				for _, a := range addrs {
					if addr, ok := strings.CutSuffix(a, ":1000 HEALTHY"); ok {
						out = append(out, addr)
					}
				}
				return strings.Join(out, " ")
			}
			if got := healthy(m.addrs("prod", "pkg.S")); got != step.name {
				t.Errorf("by the gRPC service alone: %q, want %q", got, step.name)
			}
			byService := m.published[xds.ID{Type: xds.Endpoint, Name: "at/web/pkg.S", Scope: xds.DemandScope("prod")}]
			if got := healthy(addrsOf(t, byService)); got != step.service {
				t.Errorf("by the Service: %q, want %q", got, step.service)
			}
		})
	}
}

// A gRPC workload whose services are undiscovered may serve any gRPC service.
func TestServiceIsUnknownOnlyOnceEveryWorkloadHasAnswered(t *testing.T) {
	for _, c := range []struct {
		what string
		do   func(m *mesh)
		open string
	}{
		{"no workload", func(*mesh) {}, ""},
		{"its first pod is not ready yet", func(m *mesh) {
			m.pod("a", "10.0.0.1", nodecache.Serving)
			p := *m.dir.Pod("a")
			p.State, p.Reason = nodecache.Absent, nodecache.ReasonNotReady
			m.dir.UpsertPod(&p)
		}, "none of its pods is ready yet"},
		{"its reflection lists infrastructure alone", func(m *mesh) {
			m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), nodecache.PortInfo{Port: 1000, State: nodecache.PortEmpty})
		}, "port 1000 does not list its services (empty)"},
		{"it has no reflection", func(m *mesh) {
			m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), nodecache.PortInfo{Port: 1000, State: nodecache.PortNoReflection})
		}, "port 1000 does not list its services (no-reflection)"},
		{"it serves something else", func(m *mesh) { m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), serves(1000, "pkg.Other")) }, ""},
		{"it speaks no gRPC", func(m *mesh) {
			m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), nodecache.PortInfo{Port: 1000, State: nodecache.PortNotGRPC})
		}, ""},
		{"it declares something else", func(m *mesh) { m.declared("a", "10.0.0.1") }, ""},
	} {
		t.Run(c.what, func(t *testing.T) {
			m := newMesh(t, "prod")
			c.do(m)
			m.compile()
			n := m.c.Resolve(m.dir, "prod", "127.0.0.1:15001", "pkg.New")
			if !n.ByName || n.Answer.Served || (len(n.Answer.Suspects) > 0) != (c.open != "") {
				t.Fatalf("resolved to %+v", n)
			}
			if c.open != "" && n.Answer.Suspects[0].WhyUnknown("pkg.New") != c.open {
				t.Errorf("open since %q, want %q", n.Answer.Suspects[0].WhyUnknown("pkg.New"), c.open)
			}
		})
	}
}

func TestNamesOfAClusterWithAnotherDomain(t *testing.T) {
	m := &mesh{world: newWorldOf(t, resources.Options{ClusterDomain: "corp-1.example"}), dir: nodecache.New(nodecache.Options{})}
	m.sub = m.dir.SubscribeServices()
	m.declared("a", "10.0.0.1")
	m.service("prod", "web", api)
	m.endpoints(endpoint("a", "10.0.0.1"))
	u, err := m.c.AddNamespace("prod", resources.AllClusters)
	if err != nil {
		t.Fatal(err)
	}
	m.publish(u)
	for authority, want := range map[string]string{
		"web.prod.svc.corp-1.example": "port 80 of Service prod/web 10.0.0.1:1000",
		"web.prod.svc.cluster.local":  "no Service or headless Service pod has this name",
	} {
		if got := m.resolve(authority, "pkg.S"); got != want {
			t.Errorf("%s: %s, want %s", authority, got, want)
		}
		rule := resources.RouteByName(resources.Call{Namespace: "prod", Authority: authority, Path: "/pkg.S/M", Domain: "corp-1.example"})
		if (rule.Rest == "at/web.prod:80") != strings.HasPrefix(want, "port") {
			t.Errorf("%s: sidecars with all clusters call %s", authority, rule.Rest)
		}
	}
	i := slices.IndexFunc(u.Set, func(r *xds.Resource) bool { return r.Type == xds.Route })
	if text := decode(t, u.Set[i], &routev3.RouteConfiguration{}).String(); !strings.Contains(text, "corp%-1%.example") || strings.Contains(text, "cluster%.local") {
		t.Errorf("the table's code does not know the domain: %s", text)
	}
}

// A sidecar reaches pods of both families, whichever address its client dialled.
func TestClusterIPOfAFamilyWithoutEndpoints(t *testing.T) {
	m := newMesh(t, "prod")
	m.declared("a", "10.0.0.1")
	m.declared("b", "10.0.0.2", func(p *nodecache.Pod) { p.More = []netip.Addr{netip.MustParseAddr("fd00::2")} })
	m.dir.UpsertService(&nodecache.KubeService{
		UID: "web", Namespace: "prod", Name: "web", Type: "ClusterIP", Selects: true, Ports: []nodecache.ServicePort{api},
		ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1"), netip.MustParseAddr("fd00:96::1")},
	})
	m.endpoints(endpoint("a", "10.0.0.1"))
	if got, want := m.resolve("[fd00:96::1]:80", "pkg.S"), "port 80 of Service prod/web 10.0.0.1:1000"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	m.dir.UpsertSlice(&nodecache.EndpointSlice{UID: "s6", Namespace: "prod", Name: "web-6", Service: "web", Ports: []nodecache.EndpointPort{{Name: "api", Port: 1000}}, Endpoints: []nodecache.Endpoint{endpoint("b", "fd00::2")}})
	if got, want := m.resolve("[fd00:96::1]:80", "pkg.S"), "port 80 of Service prod/web [fd00::2]:1000"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// If no endpoint can be reached, a sidecar calls the ClusterIP of the Service, unless one of the
// endpoints is known not to serve the gRPC service.
func TestServiceAddressIsTheLastResort(t *testing.T) {
	m := newMesh(t, "prod")
	m.requestClusters(10, "at/web/pkg.A", "at/db/pkg.A", "at/a.db/pkg.A")
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	m.serviceWithIP("prod/db", "", port)
	m.slices("prod", "db", port, "a")
	last := func(name string) string {
		r := m.published[xds.ID{Type: xds.Endpoint, Name: name, Scope: xds.DemandScope("prod")}]
		if r == nil {
			return "no cluster"
		}
		cla := decode(t, r, &endpointv3.ClusterLoadAssignment{})
		at := fmt.Sprintf("%d%%", cla.GetPolicy().GetOverprovisioningFactor().GetValue())
		for i, l := range cla.GetEndpoints() {
			for _, e := range l.GetLbEndpoints() {
				at += fmt.Sprintf(" %d:%s", l.GetPriority(), e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
			}
			if l.GetPriority() != uint32(i) {
				t.Errorf("%s: priorities have gaps", name)
			}
		}
		return at
	}
	for _, step := range []struct {
		what string
		do   func()
		want string
	}{
		{"no pod", func() { m.serviceWithIP("prod/web", "10.96.0.1", port) }, "0% 0:10.96.0.1"},
		{"two pods", func() {
			m.slices("prod", "web", port, "a", "b")
			m.pod("a", "10.0.0.1", nodecache.Serving)
			m.pod("b", "10.0.0.2", nodecache.Serving)
		}, "10000% 0:10.0.0.1 0:10.0.0.2 1:10.96.0.1"},
		{"one lacks the service", func() { m.collect(nodecache.OwnerKey{UID: "rs-b"}, serves(1001, "pkg.B")) }, "0% 0:10.0.0.1"},
		{"all do", func() { m.collect(nodecache.OwnerKey{UID: "rs-a"}, serves(1000, "pkg.B")) }, "no cluster"},
	} {
		step.do()
		m.compile()
		if got := last("at/web/pkg.A"); got != step.want {
			t.Errorf("%s: %s, want %s", step.what, got, step.want)
		}
		if got := last("at/db/pkg.A"); strings.Contains(got, "10.96") {
			t.Errorf("%s: a headless Service has %s", step.what, got)
		}
	}
}
