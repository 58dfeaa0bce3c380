package resources_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
	"unique"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

const hedgeDelay = 20 * time.Millisecond

func hedging(methods string) *nodecache.Policy {
	return &nodecache.Policy{HedgeDelay: hedgeDelay, IdempotentMethods: methods}
}

// podWithPolicy adds a pod behind the Service, in a workload of the same name. The id 1-a names pod a of revision 1.
func (m *mesh) podWithPolicy(service nodecache.Name, id string, p *nodecache.Policy) nodecache.OwnerKey {
	uid := service.Namespace + "-" + service.Name + "-" + id
	key, n := nodecache.OwnerKey{UID: uid[:len(uid)-2]}, m.dir.Counts().Slices
	m.dir.UpsertPod(&nodecache.Pod{
		UID: uid, Name: uid, Node: "n1", State: nodecache.Serving, Created: time.Unix(int64(n), 0),
		Addr: netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}),
		Common: &nodecache.Common{
			Namespace: service.Namespace, Owner: key, OwnerName: "ReplicaSet/" + key.UID, Policy: p,
			Workload: nodecache.Workload{Namespace: service.Namespace, Kind: "Deployment", Name: service.Name},
			Hints:    []nodecache.GRPCPort{{Port: 1000, Why: "port name"}},
		},
	})
	m.service(service.Namespace, service.Name, api, uid)
	return key
}

// describe commits a descriptor of pkg.S, whose method Get is idempotent and whose method Watch is an idempotent stream.
func (m *mesh) describe(key nodecache.OwnerKey) {
	file := &descriptorpb.FileDescriptorProto{}
	if err := prototext.Unmarshal([]byte(`package: "pkg" service {name: "S" method {name: "Add"}
		method {name: "Get" options {idempotency_level: NO_SIDE_EFFECTS}}
		method {name: "Watch" server_streaming: true options {idempotency_level: NO_SIDE_EFFECTS}}}`), file); err != nil {
		m.t.Fatal(err)
	}
	raw, _ := proto.Marshal(file)
	m.collect(key, nodecache.PortInfo{
		Port: 1000, State: nodecache.PortServes, Files: []unique.Handle[string]{unique.Make(string(raw))},
		Services: []nodecache.Service{{Name: "pkg.S", Methods: []string{"Add", "Get", "Watch"}}},
	})
}

// hedged compiles, and returns the methods of pkg.S that a client in the namespace hedges at the authority.
func (m *mesh) hedged(namespace, authority string) string {
	m.compile()
	var methods []string
	for _, method := range []string{"Add", "Get", "Watch"} {
		call := resources.Call{Namespace: namespace, Authority: authority, Path: "/pkg.S/" + method}
		choice, _ := m.c.Choose(namespace, authority, routetable.Call{Verb: "POST", Path: call.Path}, true)
		if m.c.HedgeDelay(call, &choice) == hedgeDelay {
			methods = append(methods, method)
		}
	}
	return strings.Join(methods, " ")
}

func (m *mesh) tableOf(namespace string) *xds.Resource {
	m.compile()
	return m.published[xds.ID{Type: xds.Route, Name: resources.RouteName, Scope: xds.TableScope(namespace, "all")}]
}

func TestHedgedMethodsAreThoseThatAllRevisionsAllow(t *testing.T) {
	for _, c := range []struct {
		old, new *nodecache.Policy
		want     string
	}{
		{hedging(""), hedging(""), "Get"},
		{hedging("pkg.S/*"), hedging("pkg.S/*"), "Add Get"},
		{hedging("pkg.S/*"), hedging("pkg.S/Add,pkg.S/Watch"), "Add Get"},
		{hedging("pkg.S/*"), hedging("pkg.Other/*"), "Get"},
		{nil, hedging("pkg.S/*"), ""},
		{hedging("pkg.S/*"), nil, ""},
		{&nodecache.Policy{IdempotentMethods: "pkg.S/*"}, hedging("pkg.S/*"), ""},
	} {
		m := newMesh(t, "prod")
		m.describe(m.podWithPolicy(web, "1-a", c.old))
		m.describe(m.podWithPolicy(web, "2-a", c.new))
		for _, authority := range []string{"web", "localhost:15001"} {
			m.expect(fmt.Sprintf("%v, then %v, at %s", c.old, c.new, authority), m.hedged("prod", authority), c.want)
		}
	}
}

func TestOnlyChangesOfHedgingChangeTheRouteTable(t *testing.T) {
	m := newMesh(t, "prod", "other")
	constant := m.tableOf("other").Version
	key := m.podWithPolicy(web, "1-a", hedging(""))
	m.expect("table before discovery", m.tableOf("other").Version, constant)
	m.describe(key)
	m.expect("after discovery", m.hedged("other", "web.prod"), "Get")
	m.expect("short name in another namespace", m.hedged("other", "web"), "")
	m.expect("service that is not exported", m.hedged("other", "localhost"), "")
	hedged := m.tableOf("prod").Version
	m.podWithPolicy(web, "1-b", hedging(""))
	m.expect("table with another pod", m.tableOf("prod").Version, hedged)
	m.dir.RemovePod("prod-web-1-a")
	m.expect("table without the first pod", m.tableOf("prod").Version, hedged)
	m.podWithPolicy(web, "2-a", nil)
	m.expect("table after opting out", m.tableOf("other").Version, constant)
}

// For a caller in prod, db-0.db is a pod of its headless Service db, whatever namespace db contains.
func TestServiceCannotHedgeCallsToAPodOfTheSameName(t *testing.T) {
	for _, headlessFirst := range []bool{true, false} {
		m := newMesh(t, "prod")
		headless := &nodecache.KubeService{UID: "db", Namespace: "prod", Name: "db", Headless: true, Ports: []nodecache.ServicePort{api}}
		if headlessFirst {
			m.dir.UpsertService(headless)
			m.compile()
		}
		m.podWithPolicy(nodecache.Name{Namespace: "db", Name: "db-0"}, "1-a", hedging("pkg.S/Get"))
		if !headlessFirst {
			m.expect("without the headless Service", m.hedged("prod", "db-0.db"), "Get")
			m.dir.UpsertService(headless)
		}
		m.expect("ambiguous name", m.hedged("prod", "db-0.db"), "")
		m.expect("full name", m.hedged("prod", "db-0.db.svc"), "Get")
	}
}

func TestHedgedRoutesOfOtherNamespacesAreBounded(t *testing.T) {
	m := newMesh(t)
	m.client("prod")
	methods := "pkg.S/Get"
	for i := range 63 {
		methods += fmt.Sprintf(",pkg.S/M%02d", i)
	}
	flood := func(namespace string) {
		for i := range 5 {
			m.podWithPolicy(nodecache.Name{Namespace: namespace, Name: fmt.Sprint("s", i)}, "1-a", hedging(methods))
		}
	}
	const copies = 2 // each route has a variant that stays in its priority
	flood("greedy")
	m.podWithPolicy(nodecache.Name{Namespace: "modest", Name: "web"}, "1-a", hedging("pkg.S/Get"))
	size := len(m.tableOf("prod").Body.GetValue())
	if refused := m.c.Limits().Refusals; size > copies*70<<10 || len(refused) == 0 {
		t.Errorf("one namespace grew the table to %d bytes; refused: %v", size, refused)
	}
	m.expect("another namespace", m.hedged("prod", "web.modest"), "Get")
	for i := range 20 {
		flood(fmt.Sprint("greedy", i))
	}
	m.podWithPolicy(web, "1-a", hedging("pkg.S/Get"))
	if size := len(m.tableOf("prod").Body.GetValue()); size > copies*530<<10 {
		t.Errorf("many namespaces grew the table to %d bytes", size)
	}
	m.expect("own namespace", m.hedged("prod", "web"), "Get")
}

func TestRuleHedgesTheMethodsThatAllOfItsBackendsHedge(t *testing.T) {
	m := newMesh(t, "prod")
	m.describe(m.podWithPolicy(web, "1-a", hedging("pkg.S/*")))
	m.podWithPolicy(canary, "1-a", hedging("pkg.S/Add,pkg.S/Watch"))
	rule := to(web, 80)
	m.route(httpRoute("prod", "split", web, rule))
	m.expect("one backend", m.hedged("prod", "web"), "Add Get")
	rule.Backends = slices.Concat(rule.Backends, to(canary, 80).Backends)
	m.route(httpRoute("prod", "split", web, rule))
	m.expect("two backends", m.hedged("prod", "web"), "Add")
	rule.Filters = []nodecache.RouteFilter{{Type: nodecache.FilterRewrite, PathOp: nodecache.PathFull}}
	m.route(httpRoute("prod", "split", web, rule))
	m.expect("rewritten path", m.hedged("prod", "web"), "")
}

func TestAddressesWithoutPodsAreHedgedByTheirService(t *testing.T) {
	m := newMesh(t, "prod")
	m.dir.UpsertService(&nodecache.KubeService{
		UID: "uid-web", Namespace: "prod", Name: "web", Type: "ClusterIP", Ports: []nodecache.ServicePort{api},
		Declared: []nodecache.Declared{{Services: []string{"pkg.S"}}}, Policy: hedging("pkg.S/Get"),
	})
	m.dir.UpsertSlice(&nodecache.EndpointSlice{
		UID: "s", Namespace: "prod", Name: "s", Service: "web", Ports: []nodecache.EndpointPort{{Name: "api", Port: 2000}},
		Endpoints: []nodecache.Endpoint{{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Ready: true, Serving: true}},
	})
	m.expect("by Service name", m.hedged("prod", "web"), "Get")
	m.expect("by gRPC service name", m.hedged("prod", "localhost"), "Get")
}

func TestServiceThatDisablesHedgingIsReported(t *testing.T) {
	for want, s := range map[string]*nodecache.KubeService{
		"sessionAffinity": {ClientIP: true},
		"wait-for-ready":  {WaitForReady: time.Second},
	} {
		m := newMesh(t, "prod")
		key := m.podWithPolicy(web, "1-a", hedging("pkg.S/Get"))
		m.expect("without "+want, m.hedged("prod", "web"), "Get")
		s.UID, s.Namespace, s.Name, s.Type, s.Ports = "uid-web", "prod", "web", "ClusterIP", []nodecache.ServicePort{api}
		m.dir.UpsertService(s)
		m.expect("with "+want, m.hedged("prod", "web"), "")
		if got := m.dir.Owner(key).Ignored; len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("reported %q, want %s", got, want)
		}
	}
}

// A policy need not come from this release's annotation parser, which drops the delay.
func TestHashedCallsAreNotHedged(t *testing.T) {
	m, p := newMesh(t, "prod"), hedging("pkg.S/Get")
	p.HashKey = "x-user"
	m.podWithPolicy(web, "1-a", p)
	m.expect("by Service name", m.hedged("prod", "web"), "")
	m.expect("by gRPC service name", m.hedged("prod", "localhost"), "")
}
