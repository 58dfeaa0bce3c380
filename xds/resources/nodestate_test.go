package resources_test

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// lose marks the space-separated nodes as unreachable, and the rest of n1 to n5 as reachable.
func (m *mesh) lose(nodes string) {
	states := map[string]nodecache.NodeState{}
	for node := range where {
		states[node] = nodecache.NodeAnswers
	}
	for _, node := range strings.Fields(nodes) {
		states[node] = nodecache.NodeLost
	}
	m.dir.SetNodeStates(states)
}

func TestEndpointsOnLostNodesComeLast(t *testing.T) {
	for _, c := range []struct{ policy, pods, lost, want, says string }{
		{"even", "n1 n2 n3", "n4", "0 //: n1 n2 n3", "even, the agent's default: calls are balanced across 3 endpoints"},
		{"even", "n1 n2 n3", "n2", "0 //: n1 n3, 1 //unreachable/: n2", "even, the agent's default: calls are balanced across 2 endpoints; 1 on unreachable nodes are used only if all others fail"},
		{"even", "n1 n2 n3", "n1 n3", "0 //: n2, 1 //unreachable/: n1 n3", ""},
		{"even", "n1 n2 n3", "n1 n2 n3", "0 //: n1 n2 n3", "even, the agent's default: calls are balanced across 3 endpoints"},
		{"zone", "n1 n2 n3 n4", "n1", "0 r1/z1/: n2, 1 r1//: n3, 2 //: n4, 3 r1/z1/unreachable/: n1", ""},
		{"zone", "n1 n2 n3 n4", "n1 n2", "0 r1//: n3, 1 //: n4, 2 r1/z1/unreachable/: n1 n2", ""},
		{"zone", "n1 n2 n4", "n1 n2 n4", "0 r1/z1/: n1 n2, 1 //: n4", ""},
		{"node", "n1 n2 n3", "n1 n3", "0 r1/z1/: n2, 1 r1/z1/unreachable/n1: n1, 2 r1//unreachable/: n3", ""},
		// The policies of pods on unreachable nodes are ignored.
		{"even", "n1=node n2=node n3=even", "n3", "0 r1/z1/n1: n1, 1 r1/z1/: n2, 2 r1//unreachable/: n3", ""},
		// A draining pod receives new calls only if no other pod is reachable, and never on an unreachable node.
		{"even", "n1 n2-draining", "n1", "0 //: n2, 1 //unreachable/: n1", ""},
		{"even", "n1 n2-draining", "n2", "0 //: n1, 1 //unreachable/: (n2)", ""},
		{"even", "n1-draining n2-draining", "n2", "0 //: n1, 1 //unreachable/: (n2)", ""},
		{"even", "n1-draining n2-draining", "n1 n2", "0 //: n1 n2", ""},
	} {
		t.Run(fmt.Sprintf("%s %s without %s", c.policy, c.pods, c.lost), func(t *testing.T) {
			m := newLocalityMesh(t, c.policy)
			m.publish(m.c.Relocate(m.dir, here))
			for i, p := range strings.Fields(c.pods) {
				m.dir.UpsertPod(podOn(i, p))
			}
			m.compile()
			before := m.order(m.cla("prod", "pkg.A"))
			m.lose(c.lost)
			m.compile()
			if got := m.order(m.cla("prod", "pkg.A")); got != c.want {
				t.Errorf("order\n%s, want\n%s", got, c.want)
			}
			service, _ := m.c.DescribeService("prod", "pkg.A")
			if got := m.c.DescribeSpread(service.Endpoints); c.says != "" && got != c.says {
				t.Errorf("it says\n%s, want\n%s", got, c.says)
			}
			m.lose("")
			m.compile()
			if got := m.order(m.cla("prod", "pkg.A")); got != before {
				t.Errorf("when all nodes answer again\n%s, want\n%s", got, before)
			}
		})
	}
}

func TestLastResortComesAfterLostNodes(t *testing.T) {
	m := newMesh(t, "prod")
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	m.serviceWithIP("prod/web", "10.96.0.1", port)
	m.slices("prod", "web", port, "a", "b", "c")
	for i, uid := range []string{"a", "b", "c"} {
		m.pod(uid, fmt.Sprintf("10.0.0.%d", i+1), nodecache.Serving)
		p := *m.dir.Pod(uid)
		p.Node = fmt.Sprint("n", i+1)
		m.dir.UpsertPod(&p)
	}
	m.requestClusters(10, "at/web/pkg.A")
	m.lose("n2")
	m.compile()
	cla := decode(t, m.published[xds.ID{Type: xds.Endpoint, Name: "at/web/pkg.A", Scope: xds.DemandScope("prod")}], &endpointv3.ClusterLoadAssignment{})
	if got, want := m.order(cla), "0 //: n1 n3, 1 //unreachable/: n2, 2 //fallback/cluster-ip: -"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	// Otherwise some calls would fail over as soon as one other endpoint is ejected.
	if got := cla.GetPolicy().GetOverprovisioningFactor().GetValue(); got != 10_000 {
		t.Errorf("overprovisioning factor %d", got)
	}
}

// In every cluster, the pod on the unreachable node n2 comes after the pod on n1 and before the ClusterIP fallback.
func TestLostNodesComeLastInEveryCluster(t *testing.T) {
	m := newMesh(t)
	c, err := resources.New(resources.Options{Destination: numbers{"127.1.0.0": "10.96.0.10:80"}.destination})
	if err != nil {
		t.Fatal(err)
	}
	m.c = c
	m.client("prod")
	m.serviceWithIP("prod/web", "10.96.0.10", api)
	m.serviceWithIP("prod/headless", "", api)
	m.declared("a", "10.0.0.1")
	m.declared("b", "10.0.0.2", func(p *nodecache.Pod) { p.Node = "n2" })
	for _, service := range []string{"web", "headless"} {
		m.dir.UpsertSlice(&nodecache.EndpointSlice{
			UID: service, Namespace: "prod", Name: service + "-1", Service: service, Ports: []nodecache.EndpointPort{{Name: "api", Port: 1000}},
			Endpoints: []nodecache.Endpoint{endpoint("a", "10.0.0.1"), endpoint("b", "10.0.0.2")},
		})
	}
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.lose("n2")
	m.compile()
	m.requestClusters(10, "at/web/pkg.S", "at/headless/pkg.S", "at/10.0.0.2:1000/pkg.S", "to/127.1.0.0/pkg.S")
	m.addProxylessNames("web:80", "headless:80", "backend/prod/web/80/pkg.S")
	got := map[string]string{}
	for id, r := range m.published {
		if id.Type == xds.Endpoint {
			got[string(id.Scope)+" "+id.Name] = m.order(decode(t, r, &endpointv3.ClusterLoadAssignment{}))
		}
	}
	const pods, podsAndClusterIP = "0 //: n1, 1 //unreachable/: n2", "0 //: n1, 1 //unreachable/: n2, 2 //fallback/cluster-ip: -"
	want := map[string]string{
		"ns/prod prod/pkg.S":                      pods,
		"demand/prod at/web/pkg.S":                podsAndClusterIP,
		"demand/prod at/headless/pkg.S":           pods,
		"demand/prod at/10.0.0.2:1000/pkg.S":      "0 //: n2", // there is no other
		"demand/prod to/127.1.0.0/pkg.S":          podsAndClusterIP,
		"backend/prod backend/prod/web/80":        podsAndClusterIP,
		"api/dial/prod backend/prod/web/80/pkg.S": "0 //pod/10.0.0.1:1000: n1, 1 //pod/10.0.0.2:1000: n2, 2 //fallback/cluster-ip: -",
	}
	if !maps.Equal(got, want) {
		t.Errorf("clusters %v, want %v", got, want)
	}
}

// The Kubernetes node controller marks all pods on a NotReady node as not Ready, and their EndpointSlices follow.
func TestEndpointsStayWhereKubernetesCallsAllNodesNotReady(t *testing.T) {
	nodeNotReady := func(p *nodecache.Pod) {
		p.State, p.Reason, p.NodeNotReady = nodecache.Absent, nodecache.ReasonNotReady, true
	}
	notReady := func(p *nodecache.Pod) { p.State, p.Reason = nodecache.Absent, nodecache.ReasonNotReady }
	onNode := func(node string) func(p *nodecache.Pod) { return func(p *nodecache.Pod) { p.Node = node } }
	for _, c := range []struct {
		what string
		do   func(m *mesh)
		want string // by Service name and by gRPC service name
	}{
		{"one of two", func(m *mesh) {
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2"))
		}, "n2"},
		{"all, and the slice does not say it yet", func(m *mesh) {
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), nodeNotReady)
		}, "n1 n2"},
		{"all", func(m *mesh) {
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), nodeNotReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2", unready))
		}, "n1 n2"},
		{"all, and the agents have lost one", func(m *mesh) {
			m.lose("n1")
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), nodeNotReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2", unready))
		}, "n2"},
		{"one, and the agents have lost the other, which Kubernetes calls Ready", func(m *mesh) {
			m.lose("n2")
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2"))
		}, "n1, then n2"},
		{"one, and the other is not ready for a reason of its own", func(m *mesh) {
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), notReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2", unready))
		}, "n1"},
		{"one, and the other terminates", func(m *mesh) {
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), func(p *nodecache.Pod) { p.State = nodecache.Draining })
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2", terminating))
		}, "n2"},
		{"the node of one has no agent", func(m *mesh) {
			m.dir.SetNodeStates(map[string]nodecache.NodeState{"n1": nodecache.NodeAnswers})
			m.declared("a", "10.0.0.1", nodeNotReady)
			m.declared("b", "10.0.0.2", onNode("n2"), nodeNotReady)
			m.endpoints(endpoint("a", "10.0.0.1", unready), endpoint("b", "10.0.0.2", unready))
		}, "n1"},
	} {
		t.Run(c.what, func(t *testing.T) {
			m := newMesh(t, "prod")
			m.lose("")
			m.service("prod", "web", api)
			m.declared("a", "10.0.0.1")
			m.declared("b", "10.0.0.2", onNode("n2"))
			m.endpoints(endpoint("a", "10.0.0.1"), endpoint("b", "10.0.0.2"))
			m.requestClusters(1, "at/web/pkg.S")
			got := func() string {
				m.compile()
				byService := decode(t, m.published[xds.ID{Type: xds.Endpoint, Name: "at/web/pkg.S", Scope: xds.DemandScope("prod")}], &endpointv3.ClusterLoadAssignment{})
				a, b := m.order(byService), m.order(m.cla("prod", "pkg.S"))
				if a != b {
					t.Errorf("by the Service %s, by the gRPC service %s", a, b)
				}
				return strings.NewReplacer("0 //: ", "", ", 1 //unreachable/: ", ", then ").Replace(a)
			}
			c.do(m)
			if got := got(); got != c.want {
				t.Errorf("calls go to %q, want %q", got, c.want)
			}
			// The nodes are Ready again, but the EndpointSlices lag behind.
			m.lose("")
			m.declared("a", "10.0.0.1")
			if got := got(); got == "" {
				t.Error("no endpoint is left while the slice is behind")
			}
			m.declared("b", "10.0.0.2", onNode("n2"))
			if got := got(); got == "" {
				t.Error("no endpoint is left while the slice is behind")
			}
			m.endpoints(endpoint("a", "10.0.0.1"), endpoint("b", "10.0.0.2"))
			if got := got(); got != "n1 n2" {
				t.Errorf("when all is over calls go to %s", got)
			}
		})
	}
}

func TestExplainedEndpointsSayWhatIsWrongWithTheirNode(t *testing.T) {
	m := newMesh(t, "prod")
	m.lose("n3")
	m.service("prod", "web", api)
	var es []nodecache.Endpoint
	for i, uid := range []string{"a", "b", "c"} {
		addr := fmt.Sprintf("10.0.0.%d", i+1)
		m.declared(uid, addr, func(p *nodecache.Pod) {
			p.Node = fmt.Sprint("n", i+1)
			if uid == "b" {
				p.State, p.Reason, p.NodeNotReady = nodecache.Absent, nodecache.ReasonNotReady, true
			}
		})
		es = append(es, endpoint(uid, addr))
	}
	m.endpoints(es...)
	says := func() string {
		var out []string
		for _, e := range m.c.Resolve(m.dir, "prod", "web", "pkg.S").Members {
			addr := netip.MustParseAddrPort(e.Address).Addr()
			out = append(out, fmt.Sprintf("%s lost=%t notReady=%t %s", addr, e.NodeLost, e.NodeNotReady, e.Absent))
		}
		return strings.Join(out, "\n")
	}
	if got, want := says(), "10.0.0.1 lost=false notReady=false \n"+
		"10.0.0.2 lost=false notReady=false "+string(resources.NodeNotReady)+"\n"+
		"10.0.0.3 lost=true notReady=false "; got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}
	m.dir.RemovePod("a")
	if got, want := says(), "10.0.0.1 lost=false notReady=false it is no pod that serves\n"+
		"10.0.0.2 lost=false notReady=true \n"+
		"10.0.0.3 lost=true notReady=false "; got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}
}
