package resources_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func steering(adjustments ...resources.Adjustment) *resources.Steering {
	return &resources.Steering{Adjustments: adjustments, Bias: resources.DefaultBias}
}

// weights lists an assignment's localities as PRIORITY:ENDPOINTS=WEIGHT, without the ClusterIP fallback. An endpoint is
// its last octet, followed by its rounded weight if it has one.
func weights(cla *endpointv3.ClusterLoadAssignment) string {
	var all []string
	for _, l := range cla.GetEndpoints() {
		var pods []string
		for _, e := range l.GetLbEndpoints() {
			if pod, ok := strings.CutPrefix(e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress(), "10.0.0."); ok {
				if w := e.GetLoadBalancingWeight(); w != nil {
					pod += fmt.Sprintf("*%.2g", float64(w.GetValue())/1_000_000)
				}
				pods = append(pods, pod)
			}
		}
		if len(pods) > 0 {
			all = append(all, fmt.Sprintf("%d:%s=%d", l.GetPriority(), strings.Join(pods, ","), l.GetLoadBalancingWeight().GetValue()))
		}
	}
	return strings.Join(all, " ")
}

// newSteeredMesh returns a mesh with every kind of cluster for the three pods of prod/web, and clients in two
// namespaces.
func newSteeredMesh(t *testing.T, policy *nodecache.Policy) *mesh {
	m := newMesh(t)
	c, err := resources.New(resources.Options{Destination: numbers{"127.1.0.0": "10.96.0.10:80"}.destination})
	if err != nil {
		t.Fatal(err)
	}
	m.c = c
	m.client("prod")
	m.client("other")
	m.serviceWithIP("prod/web", "10.96.0.10", api)
	var es []nodecache.Endpoint
	for i, uid := range []string{"a", "b", "c"} {
		m.declared(uid, fmt.Sprint("10.0.0.", i+1), func(p *nodecache.Pod) { p.Policy = policy })
		es = append(es, endpoint(uid, fmt.Sprint("10.0.0.", i+1)))
	}
	m.endpoints(es...)
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.compile()
	m.requestClusters(10, "at/web/pkg.S", "to/127.1.0.0/pkg.S")
	m.addProxylessNames("web:80", "backend/prod/web/80/pkg.S")
	m.publish(m.c.AuthorityClusters(m.dir, "prod"))
	m.tlsSidecar(resources.PermissiveCaller)
	u, _ := m.c.RequestClusters(m.dir, "other", unknownSocket, []string{"at/web.prod/pkg.S"}, 1)
	m.publish(u)
	_, u = m.c.AddDependencies(m.dir, "other", dependencies("web.prod:80"))
	m.publish(u)
	return m
}

func TestSidecarsCompareAllPodsUnlessCallsAreLimited(t *testing.T) {
	const weighted = "2 choices, 0:1*0.5,2*0.02,3*1=3"
	for policy, want := range map[*nodecache.Policy]string{
		{}:                   "9 choices, 0:1,3=2000 0:2=20",
		{MaxRequests: 5}:     weighted,
		{LoadShedding: true}: weighted,
	} {
		m, id := newSteeredMesh(t, policy), resources.PoolID{Namespace: "prod", Service: web, Port: 80}
		members := m.c.PoolMembers(m.dir, id)[0]
		s := steering(resources.Adjustment{Member: members[0], Weight: 0.5}, resources.Adjustment{Member: members[1], Weight: 0.02})
		s.CompareAll, s.Choices = true, 9
		m.publish(m.c.SetSteering(m.dir, id, s))
		cluster := decode(t, m.published[xds.ID{Scope: xds.NamespaceScope("prod"), Type: xds.Cluster, Name: "prod/pkg.S"}], &clusterv3.Cluster{})
		choices := cluster.GetLeastRequestLbConfig().GetChoiceCount().GetValue()
		m.expect(fmt.Sprintf("%+v", *policy), fmt.Sprint(choices, " choices, ", weights(m.cla("prod", "pkg.S"))), want)
	}
}

func TestAdjustmentsApplyToEveryClusterOfOneNamespace(t *testing.T) {
	for _, namespace := range []string{"prod", "other"} {
		m := newSteeredMesh(t, nil)
		before := maps.Clone(m.published)
		id := resources.PoolID{Namespace: namespace, Service: web, Port: 80}
		members := m.c.PoolMembers(m.dir, id)[0]
		s := steering(resources.Adjustment{Member: members[1], Weight: 0.02})
		s.Bias = 2
		m.publish(m.c.SetSteering(m.dir, id, s))
		steered, runtime := 0, m.c.SteeringRuntime(namespace)
		for id, r := range m.published {
			switch {
			case !strings.Contains(string(id.Scope), "/"+namespace), id.Type != xds.Endpoint:
				if r.Version != before[id].Version {
					t.Errorf("steering in %s changed %v", namespace, id)
				}
			case id.Scope == xds.ProxylessScope(namespace), strings.HasSuffix(string(id.Scope), "|grpc"):
				m.expect(fmt.Sprint(id), weights(decode(t, r, &endpointv3.ClusterLoadAssignment{})), "0:1=1000 0:3=1000 1:2=1000")
			default:
				steered++
				m.expect(fmt.Sprint(id), weights(decode(t, r, &endpointv3.ClusterLoadAssignment{})), "0:1*1,2*0.02,3*1=3")
				if runtime[envoy.BiasKey(id.Name)] != s.Bias {
					t.Errorf("no bias for %v in %v", id, runtime)
				}
			}
		}
		if steered < 3 {
			t.Errorf("%s has only %d assignments", namespace, steered)
		}
		m.publish(m.c.SetSteering(m.dir, id, steering()))
		m.expect("the default bias", fmt.Sprint(m.c.SteeringRuntime(namespace)), "map[]")
		m.publish(m.c.SetSteering(m.dir, id, nil))
		if !maps.EqualFunc(m.published, before, func(a, b *xds.Resource) bool { return a.Version == b.Version }) {
			t.Errorf("the resources of %s differ after the adjustments were withdrawn", namespace)
		}
	}
}

func TestMTLSSidecarsDoNotRaiseTheirBias(t *testing.T) {
	m := newSteeredMesh(t, nil)
	for bias, want := range map[float64]bool{0: true, 2: false} {
		m.publish(m.c.SetSteering(m.dir, resources.PoolID{Namespace: "prod", Service: web, Port: 80}, &resources.Steering{Bias: bias}))
		if _, got := m.c.SteeringRuntime("prod")[envoy.TLSBiasKey("at/web/pkg.S")]; got != want {
			t.Errorf("bias %v applies to mTLS sidecars: %v, want %v", bias, got, want)
		}
	}
}

func TestEveryNameOfAServiceLeadsToOnePool(t *testing.T) {
	m := newSteeredMesh(t, nil)
	service := resources.PoolID{Namespace: "prod", Service: web, Port: 80}
	for cluster, want := range map[string]resources.PoolID{
		"at/web/pkg.S": service, "at/web.prod.svc:80/pkg.T": service, "at/web.prod:80": service, "at/10.96.0.10:80/pkg.S": service,
		"to/127.1.0.0/pkg.S": service, "to/127.1.0.0": service, "backend/prod/web/80": service, "backend/prod/web/80/pkg.S": service,
		"prod/pkg.S":  {Namespace: "prod", GRPCService: "pkg.S"},
		"other/pkg.S": {}, "at/10.0.0.1:1000/pkg.S": {}, "at/missing/pkg.S": {}, "to/127.1.0.9/pkg.S": {}, "unknown": {}, "prod/": {}, "": {},
	} {
		got, ok := m.c.PoolOf(m.dir, "prod", cluster)
		if ok != (want != resources.PoolID{}) || ok && (got != want || len(slices.Concat(m.c.PoolMembers(m.dir, got)...)) != 3) {
			t.Errorf("%q: %+v, %v; want %+v", cluster, got, ok, want)
		}
	}
}

func TestOnlyAdaptiveLoadBalancingDemotes(t *testing.T) {
	for _, policy := range []*nodecache.Policy{{RoundRobin: true}, {HashKey: "x-user"}, {NoOutliers: true}} {
		m, id := newSteeredMesh(t, policy), resources.PoolID{Namespace: "prod", Service: web, Port: 80}
		if members := m.c.PoolMembers(m.dir, id); members != nil {
			t.Errorf("%s: the pool has members", policy)
		}
		member := resources.PoolMember{ID: "a", Pod: m.dir.Pod("a")}
		if got := weights(m.cla("prod", "pkg.S")); strings.Contains(got, "*") != policy.NoOutliers {
			t.Errorf("%s: the weights are %s", policy, got)
		}
		if u := m.c.SetSteering(m.dir, id, steering(resources.Adjustment{Member: member, Weight: 0.02})); len(u.Set) > 0 {
			t.Errorf("%s: steering changed %v", policy, u.Set[0].ID)
		}
	}
}

// newLocalityPool returns a pool of pods, which are specified as for [podOn].
func newLocalityPool(t *testing.T, policy, pods string) (*mesh, resources.PoolID) {
	m := newLocalityMesh(t, policy)
	m.publish(m.c.Relocate(m.dir, here))
	for i, spec := range strings.Fields(pods) {
		m.dir.UpsertPod(podOn(i, spec))
	}
	m.compile()
	return m, resources.PoolID{Namespace: "prod", GRPCService: "pkg.A"}
}

func TestWeightsApplyWithinAPriority(t *testing.T) {
	for _, c := range []struct {
		policy, pods        string
		weights             []float64 // of the first pods, which are demoted below 0.3
		want, wantLeastBusy string
	}{
		{"even", "n1", []float64{0.1}, "0:1=1", "0:1=1"},
		{"even", "n1 n1", nil, "0:1*1,2*1=2", "0:1,2=2"},
		{"even", "n1 n1", []float64{0.1, 0.2}, "0:1*0.5,2*1=2", "0:1=100 0:2=200"},
		{"even", "n1 n1 n1", []float64{0.5, 1e-9}, "0:1*0.5,2*1e-06,3*1=3", "0:3=1000 0:1=500 0:2=2"},
		{"even", "n1 n1-draining", []float64{0.1}, "0:1*1,2*1=2", "0:2=1 0:1=100"},
		{"zone", "n1 n2 n4", []float64{0.1}, "0:1*0.1,2*1=2 1:3=1", "0:2=1000 0:1=100 1:3=1"},
		{"zone", "n1 n4 n4", []float64{0.1}, "0:2*1,3*1,1*0.1=3", "0:2,3=2000 0:1=100"},
		{"zone", "n1 n4", []float64{0.5}, "0:1=1 1:2=1", "0:1=1 1:2=1"},
		{"zone", "n1 n4", []float64{0.1, 0.1}, "0:1=1 1:2=1", "0:1=1 1:2=1"},
	} {
		m, id := newLocalityPool(t, c.policy, c.pods)
		s := steering()
		for i, member := range slices.Concat(m.c.PoolMembers(m.dir, id)...)[:len(c.weights)] {
			s.Adjustments = append(s.Adjustments, resources.Adjustment{Member: member, Weight: c.weights[i], Demoted: c.weights[i] < 0.3})
		}
		for _, want := range []string{c.want, c.wantLeastBusy} {
			m.publish(m.c.SetSteering(m.dir, id, s))
			m.expect(fmt.Sprint(c.policy, " ", c.pods, c.weights), weights(m.cla("prod", "pkg.A")), want)
			s.LeastBusy = true
		}
	}
}

func TestOnlyAutoHasRemoteMembers(t *testing.T) {
	for _, c := range []struct{ policy, pods, remote, crossZone string }{
		{"auto", "n1 n2 n3 n5", "[n3 n5]", "[n3]"},
		{"even", "n2=auto n3=auto", "[n3]", "[n3]"},
		{"zone", "n2 n3=auto", "[n3]", "[n3]"},
		{"even", "n2 n3=auto", "[]", "[n3]"},
		{"zone", "n2 n3", "[]", "[n3]"},
		{"auto", "n2-draining n3 n4", "[]", "[n3 n4]"},
	} {
		m, id := newLocalityPool(t, c.policy, c.pods)
		var remote, crossZone []string
		for _, member := range slices.Concat(m.c.PoolMembers(m.dir, id)...) {
			if member.Remote {
				remote = append(remote, member.Pod.Node)
			}
			if member.CrossZone {
				crossZone = append(crossZone, member.Pod.Node)
			}
		}
		m.expect(c.policy+" "+c.pods, fmt.Sprint(remote, crossZone), c.remote+" "+c.crossZone)
	}
}
