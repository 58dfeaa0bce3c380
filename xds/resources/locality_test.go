package resources_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// here is the location of node n1, where the clients run.
var here = nodecache.NodeLocation{Zone: "z1", Region: "r1", Near: []string{"z1", "z2"}}

// where maps nodes to zones.
var where = map[string]string{"n1": "z1", "n2": "z1", "n3": "z2", "n4": "z3", "n5": ""}

// newLocalityMesh returns a mesh whose clients are on node n1.
func newLocalityMesh(t *testing.T, policy string) *mesh {
	d := nodecache.New(nodecache.Options{})
	return &mesh{world: newWorldOf(t, resources.Options{Locality: policy, Here: "n1"}), dir: d, sub: d.SubscribeServices()}
}

// podOn returns a pod from a spec of node, state and locality policy, such as n1, n1-draining or n1=zone. n1? means an
// unknown location.
func podOn(i int, says string) *nodecache.Pod {
	says, asks, _ := strings.Cut(says, "=")
	node, state, _ := strings.Cut(says, "-")
	l, _ := nodecache.ParseLocality(asks)
	zone := where[node]
	node = strings.TrimSuffix(node, "?")
	addr := netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})
	p := podtest.Cached(fmt.Sprint(says, i), "rs", nodecache.OwnerKey{UID: "rs"}, addr)
	p.Node, p.Zone = node, zone
	p.Declared = []nodecache.Declared{{Port: 1000, Services: []string{"pkg.A"}}}
	p.Locality = l
	if state == "draining" {
		p.State = nodecache.Draining
	}
	return p
}

// order describes an assignment. For each priority it lists region/zone/node and its endpoints' nodes, in parentheses
// if they receive no calls.
func (m *mesh) order(cla *endpointv3.ClusterLoadAssignment) string {
	var out []string
	for _, l := range cla.GetEndpoints() {
		var nodes []string
		for _, e := range l.GetLbEndpoints() {
			a := netip.MustParseAddr(e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
			node := "-"
			if pod, ok := m.dir.PodViewAt(a); ok {
				node = pod.Node
			}
			if e.GetHealthStatus() != corev3.HealthStatus_HEALTHY {
				node = "(" + node + ")"
			}
			nodes = append(nodes, node)
		}
		at := l.GetLocality()
		out = append(out, fmt.Sprintf("%d %s/%s/%s: %s", l.GetPriority(), at.GetRegion(), at.GetZone(), at.GetSubZone(), strings.Join(nodes, " ")))
	}
	return strings.Join(out, ", ")
}

func TestPodsNearbyAreCalledFirst(t *testing.T) {
	for _, c := range []struct {
		policy, pods string
		place        nodecache.NodeLocation
		want, says   string
	}{
		{"even", "n1 n2 n3 n4", here, "0 //: n1 n2 n3 n4", "even, the agent's default: calls are balanced across 4 endpoints"},
		{"", "n1 n2-draining", here, "0 //: n1 (n2)", "even, the agent's default: calls are balanced across 1 endpoint"},
		{"zone", "n1 n2 n3 n4", here, "0 r1/z1/: n1 n2, 1 r1//: n3, 2 //: n4",
			"zone, the agent's default: 2 of 4 endpoints, in zone z1, receive all calls; failover to 1 in region r1, then 1 elsewhere"},
		{"node", "n1 n2 n3 n4", here, "0 r1/z1/n1: n1, 1 r1/z1/: n2, 2 r1//: n3, 3 //: n4",
			"node, the agent's default: 1 of 4 endpoints, on node n1, receive all calls; failover to 1 in zone z1, then 1 in region r1, then 1 elsewhere"},
		{"node", "n4 n2 n4", here, "0 r1/z1/: n2, 1 //: n4 n4", "node, the agent's default: 1 of 3 endpoints, in zone z1, receive all calls; failover to 2 elsewhere"},
		{"zone", "n3 n3", here, "0 r1//: n3 n3", "zone, the agent's default: all 2 endpoints are in region r1 and share the calls"},
		{"zone", "n2? n1? n3", here, "0 r1/z1/: n1, 1 r1//: n3, 2 //: n2", ""},
		{"zone", "n4 n5", here, "0 //: n4 n5", "zone, the agent's default: all 2 endpoints are elsewhere and share the calls"},
		{"auto", "n1 n2 n3 n4", here, "0 //: n1 n2 n3 n4",
			"auto, the agent's default: adaptive load balancing prefers 2 of 4 endpoints, in zone z1, unless the others are faster"},
		{"auto", "n3 n4", here, "0 //: n3 n4", "auto, the agent's default: calls are balanced across 2 endpoints"},
		// A draining endpoint stays in its priority, and does not count.
		{"node", "n1-draining n2 n3-draining n3", here, "0 r1/z1/n1: (n1), 1 r1/z1/: n2, 2 r1//: (n3) n3",
			"node, the agent's default: 1 of 2 endpoints, in zone z1, receive all calls; failover to 1 in region r1"},
		{"zone", "n1-draining n4-draining", here, "0 r1/z1/: n1, 1 //: n4", "zone, the agent's default: 1 of 2 endpoints, in zone z1, receive all calls; failover to 1 elsewhere"},
		// The zone or region of the node is unknown.
		{"zone", "n1 n2", nodecache.NodeLocation{}, "0 //: n1 n2", `zone, the agent's default, falling back to even because the zone of node "n1" is unknown: calls are balanced across 2 endpoints`},
		{"node", "n1 n2", nodecache.NodeLocation{}, "0 //n1: n1, 1 //: n2", `node, the agent's default, ignoring zones because the zone of node "n1" is unknown: 1 of 2 endpoints, on node n1, receive all calls; failover to 1 elsewhere`},
		{"node", "n2 n3 n4", nodecache.NodeLocation{Zone: "z1"}, "0 /z1/: n2, 1 //: n3 n4", ""},
		// Pod policies override the flag. If they differ, the least restrictive one wins.
		{"even", "n1=node n2=node", here, "0 r1/z1/n1: n1, 1 r1/z1/: n2", "node, set by annotation: 1 of 2 endpoints, on node n1, receive all calls; failover to 1 in zone z1"},
		{"node", "n1=even n2=even", here, "0 //: n1 n2", "even, set by annotation: calls are balanced across 2 endpoints"},
		{"even", "n1=node n2=zone n3=zone", here, "0 r1/z1/: n1 n2, 1 r1//: n3",
			"zone, the least restrictive of the pods' policies (node and zone): 2 of 3 endpoints, in zone z1, receive all calls; failover to 1 in region r1"},
		{"even", "n1=node n2", here, "0 //: n1 n2", "even, the least restrictive of the pods' policies (even and node): calls are balanced across 2 endpoints"},
		{"node", "n1 n2=zone", here, "0 r1/z1/: n1 n2", ""},
		// During a rollout, the old pods' policy applies for as long as they receive calls.
		{"even", "n1=node n2-draining", here, "0 r1/z1/n1: n1, 1 r1/z1/: (n2)", "node, set by annotation: all 1 endpoints are on node n1 and share the calls"},
	} {
		t.Run(cmp.Or(c.policy, "none")+" "+c.pods, func(t *testing.T) {
			m := newLocalityMesh(t, c.policy)
			m.publish(m.c.Relocate(m.dir, c.place))
			for i, p := range strings.Fields(c.pods) {
				m.dir.UpsertPod(podOn(i, p))
			}
			m.compile()
			if got := m.order(m.cla("prod", "pkg.A")); got != c.want {
				t.Errorf("order\n%s, want\n%s", got, c.want)
			}
			b, _ := m.c.DescribeService("prod", "pkg.A")
			if got := m.c.DescribeSpread(b.Endpoints); c.says != "" && got != c.says {
				t.Errorf("it says\n%s, want\n%s", got, c.says)
			}
		})
	}
}

// A pod without a zone label uses the zone from its EndpointSlice. So does an address without a pod, which also uses
// its Service's policy.
func TestZoneOfAnEndpointIsThatOfItsSlice(t *testing.T) {
	m := newLocalityMesh(t, "zone")
	m.publish(m.c.Relocate(m.dir, here))
	a, b := podOn(0, "n5"), podOn(1, "n5")
	m.dir.UpsertPod(a)
	m.dir.UpsertPod(b)
	m.compile()
	if got := m.order(m.cla("prod", "pkg.A")); got != "0 //: n5 n5" {
		t.Errorf("without a word: %s", got)
	}
	f := &nodecache.KubeService{
		UID: "f", Namespace: "prod", Name: "hand", Type: "ClusterIP", Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}},
		Declared: []nodecache.Declared{{Port: 1000, Services: []string{"pkg.Hand"}}}, Locality: nodecache.LocalityEven,
	}
	m.dir.UpsertService(f)
	s := &nodecache.EndpointSlice{UID: "s", Namespace: "prod", Name: "hand-1", Service: "hand", Ports: []nodecache.EndpointPort{{Name: "grpc", Port: 1000}}, Endpoints: []nodecache.Endpoint{
		{Pod: a.UID, Zone: "z2", Ready: true, Serving: true}, {Pod: b.UID, Zone: "z1", Ready: true, Serving: true},
		{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.3")}, Zone: "z2", Ready: true, Serving: true},
	}}
	m.dir.UpsertSlice(s)
	m.client("prod")
	m.compile()
	if got := m.order(m.cla("prod", "pkg.A")); got != "0 r1/z1/: n5, 1 r1//: n5" {
		t.Errorf("by the slice: %s", got)
	}
	want, _ := m.c.RequestClusters(m.dir, "prod", "/unknown.sock", []string{"at/hand/pkg.A"}, 1)
	m.publish(want)
	at := xds.ID{Type: xds.Endpoint, Name: "at/hand/pkg.A", Scope: xds.DemandScope("prod")}
	if got := m.order(decode(t, m.published[at], &endpointv3.ClusterLoadAssignment{})); got != "0 //: n5 n5 -" {
		t.Errorf("beside an address that asks for even: %q", got)
	}
	if got := m.order(m.cla("prod", "pkg.Hand")); got != "0 //: -" {
		t.Errorf("the address alone, which asks for even: %s", got)
	}
	g := *f
	g.Locality = nodecache.LocalityDefault
	m.dir.UpsertService(&g)
	m.compile()
	if got := m.order(decode(t, m.published[at], &endpointv3.ClusterLoadAssignment{})); got != "0 r1/z1/: n5, 1 r1//: n5 -" {
		t.Errorf("beside an address that asks for nothing: %q", got)
	}
	if got := m.order(m.cla("prod", "pkg.Hand")); got != "0 r1//: -" {
		t.Errorf("the address alone, which asks for nothing: %s", got)
	}
	n := m.c.Resolve(m.dir, "prod", "hand", "pkg.A")
	var views []resources.EndpointView
	for _, v := range n.Members {
		views = append(views, v.EndpointView)
	}
	if got, want := m.c.DescribeSpread(views), "zone, the agent's default: 1 of 3 endpoints, in zone z1, receive all calls; failover to 2 in region r1"; got != want {
		t.Errorf("it says\n%s, want\n%s", got, want)
	}
}

// A DNS name that clients resolve themselves is one endpoint of one locality.
func TestDNSNameHasNoLocality(t *testing.T) {
	m := newLocalityMesh(t, "node")
	m.publish(m.c.Relocate(m.dir, here))
	m.dir.UpsertService(&nodecache.KubeService{
		UID: "f", Namespace: "prod", Name: "bank", Type: "ExternalName", External: "bank.example.com",
		Declared: []nodecache.Declared{{Port: 443, Services: []string{"pkg.Bank"}}}, Locality: nodecache.LocalityZone,
	})
	m.compile()
	if got := m.cluster("prod", "pkg.Bank").GetLoadAssignment(); len(got.GetEndpoints()) != 1 || got.GetEndpoints()[0].GetPriority() != 0 || got.GetEndpoints()[0].GetLocality().GetSubZone() != "" {
		t.Errorf("%v", got)
	}
	b, _ := m.c.DescribeService("prod", "pkg.Bank")
	if says := m.c.DescribeSpread(b.Endpoints); says != "" {
		t.Errorf("it says %q", says)
	}
}

// After any sequence of changes: endpoints and health match the even policy, every assignment is valid for gRPC and
// Envoy, closer endpoints have a lower priority number, the node's location affects only assignments, and a fresh agent
// serves the same bytes.
func TestLocalityKeepsTheRulesOfAssignments(t *testing.T) {
	for seed := range int64(30) {
		localityHistory(t, rand.New(rand.NewSource(int64(testseed.Offset())+seed)))
	}
}

func FuzzLocalityKeepsTheRulesOfAssignments(f *testing.F) {
	f.Fuzz(func(t *testing.T, seed int64) { localityHistory(t, rand.New(rand.NewSource(seed))) })
}

func localityHistory(t *testing.T, rng *rand.Rand) {
	policy := []string{"even", "zone", "node"}[rng.Intn(3)]
	m, even := newLocalityMesh(t, policy), newWorldOf(t, resources.Options{})
	names := []string{"at/web/pkg.A", "at/other.prod:80/pkg.A"}
	begin := func(w *world) {
		w.client("prod")
		w.publish(w.c.AuthorityClusters(m.dir, "prod"))
		u, _ := w.c.RequestClusters(m.dir, "prod", "/unknown.sock", names, 2)
		w.publish(u)
	}
	begin(m.world)
	begin(even)
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	m.route(httpRoute("prod", "r", nodecache.Name{Namespace: "prod", Name: "web"}, to(nodecache.Name{Namespace: "prod", Name: "web"}, 80)))
	place := nodecache.NodeLocation{}
	words := []string{"", "", "", "=even", "=zone", "=node"}
	for range 60 {
		i := rng.Intn(9)
		switch rng.Intn(8) {
		case 0:
			m.dir.RemovePod(fmt.Sprint("pod", i))
		case 1:
			place = []nodecache.NodeLocation{{}, {Zone: "z1"}, {Zone: "z1", Region: "r1"}, here, {Zone: "z2", Region: "r1", Near: []string{"z1", "z2"}}, {Zone: "z3", Region: "r2", Near: []string{"z3"}}}[rng.Intn(6)]
		case 2:
			var pods []string
			for range rng.Intn(5) {
				pods = append(pods, fmt.Sprint("pod", rng.Intn(9)))
			}
			slices.Sort(pods)
			m.service("prod", []string{"web", "other"}[rng.Intn(2)], port, slices.Compact(pods)...)
		default:
			says := fmt.Sprint("n", 1+rng.Intn(5), []string{"", "", "?"}[rng.Intn(3)], []string{"", "-draining"}[rng.Intn(2)], words[rng.Intn(len(words))])
			p := podOn(i, says)
			p.UID, p.Name = fmt.Sprint("pod", i), fmt.Sprint("pod", i)
			p.Declared[0].Port = 1000
			if rng.Intn(4) == 0 {
				p.Declared = nil
			}
			m.dir.UpsertPod(p)
		}
		keys, fronts := m.sub.Poll(), m.sub.PollServices()
		if rng.Intn(2) == 0 { // as the feed does
			m.publish(m.c.Relocate(m.dir, place))
		}
		for _, w := range []*world{m.world, even} {
			w.publish(w.c.Apply(m.dir, keys))
			w.publish(w.c.ApplyServices(m.dir, fronts))
		}
		for _, r := range m.publish(m.c.Relocate(m.dir, place)).Set {
			// Authority clusters are recompiled then, and may be added or removed.
			if r.Type != xds.Endpoint && r.Scope != xds.AuthorityScope("prod") {
				t.Errorf("where the node is changes %v", r.ID)
			}
		}
	}
	again := newWorldOf(t, resources.Options{Locality: policy, Here: "n1"})
	again.publish(again.c.Relocate(m.dir, place))
	all := m.dir.SubscribeServices()
	defer all.Close()
	keys, fronts := all.Poll(), all.PollServices()
	again.publish(again.c.Apply(m.dir, keys))
	again.publish(again.c.ApplyServices(m.dir, fronts))
	begin(again)

	for id, r := range even.published {
		mine := m.published[id]
		if mine == nil && id.Scope == xds.AuthorityScope("prod") {
			continue
		}
		if mine == nil || id.Type != xds.Endpoint && mine.Version != r.Version {
			t.Fatalf("%v is not as with even", id)
		}
		// An authority cluster stays as long as an endpoint may serve its service.
		if b := again.published[id]; b == nil && id.Scope != xds.AuthorityScope("prod") || b != nil && b.Version != mine.Version {
			t.Errorf("%v differs after a restart", id)
		}
		if id.Type != xds.Endpoint {
			continue
		}
		got, want := decode(t, mine, &endpointv3.ClusterLoadAssignment{}), decode(t, r, &endpointv3.ClusterLoadAssignment{})
		if a, b := healthOf(t, got), healthOf(t, want); !maps.Equal(a, b) {
			t.Errorf("%v has %v, with even %v", id, a, b)
		}
		if err := got.ValidateAll(); err != nil {
			t.Error(err)
		}
		rank := -1
		for i, l := range got.GetEndpoints() {
			if l.GetLocality() == nil || l.GetPriority() != uint32(i) || len(l.GetLbEndpoints()) == 0 || l.GetLoadBalancingWeight().GetValue() != uint32(len(l.GetLbEndpoints())) {
				t.Errorf("%v: %v breaks a rule", id, l)
			}
			at := l.GetLocality()
			now := map[bool]int{true: 0, false: 3}[at.GetSubZone() != ""]
			if now > 0 && at.GetZone() != "" {
				now = 1
			} else if now > 0 && at.GetRegion() != "" {
				now = 2
			}
			if now <= rank {
				t.Errorf("%v: %v stands behind what is farther", id, l)
			}
			rank = now
		}
	}
}

// healthOf returns the health by address, and fails on a duplicate address.
func healthOf(t *testing.T, cla *endpointv3.ClusterLoadAssignment) map[string]corev3.HealthStatus {
	out := map[string]corev3.HealthStatus{}
	for _, l := range cla.GetEndpoints() {
		for _, e := range l.GetLbEndpoints() {
			a := e.GetEndpoint().GetAddress().GetSocketAddress()
			at := fmt.Sprintf("%s:%d", a.GetAddress(), a.GetPortValue())
			if _, twice := out[at]; twice {
				t.Errorf("%s is there twice", at)
			}
			out[at] = e.GetHealthStatus()
		}
	}
	return out
}
