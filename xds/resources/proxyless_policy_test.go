package resources_test

import (
	"fmt"
	"math"
	"path"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// seenBy returns the resource that a client in prod with the user agent gets, or nil.
func (m *mesh) seenBy(userAgent string, t xds.Type, name string) *xds.Resource {
	m.t.Helper()
	client, err := resources.ParseClient(&corev3.Node{Id: "prod/a-1", UserAgentName: userAgent})
	if err != nil {
		m.t.Fatal(err)
	}
	for _, scope := range client.Scopes() {
		if r := m.published[xds.ID{Type: t, Name: name, Scope: scope}]; r != nil {
			return r
		}
	}
	return nil
}

// firstAPIAction returns the action of the first route that a gRPC client gets for a target.
func (m *mesh) firstAPIAction(target string) *routev3.RouteAction {
	m.t.Helper()
	hcm, listener := &hcmv3.HttpConnectionManager{}, decode(m.t, m.seenBy("gRPC Go", xds.Listener, target), &listenerv3.Listener{})
	if err := listener.GetApiListener().GetApiListener().UnmarshalTo(hcm); err != nil {
		m.t.Fatal(err)
	}
	return hcm.GetRouteConfig().GetVirtualHosts()[0].GetRoutes()[0].GetRoute()
}

// proxylessSettings summarizes the load balancing and retries of a gRPC client's calls to a target.
func (m *mesh) proxylessSettings(target string) string {
	m.t.Helper()
	a := m.firstAPIAction(target)
	c := decode(m.t, m.seenBy("gRPC Go", xds.Cluster, a.GetCluster()), &clusterv3.Cluster{})
	settings := []string{c.GetLbPolicy().String()}
	for _, p := range c.GetLoadBalancingPolicy().GetPolicies() {
		settings[0] += " " + path.Ext(p.GetTypedExtensionConfig().GetName())[1:]
	}
	for _, h := range a.GetHashPolicy() {
		settings = append(settings, h.GetHeader().GetHeaderName()+h.GetFilterState().GetKey())
	}
	if r := a.GetRetryPolicy(); r != nil {
		settings = append(settings, fmt.Sprintf("%d on %s", r.GetNumRetries().GetValue(), r.GetRetryOn()))
	}
	if o := c.GetOutlierDetection(); o != nil {
		settings = append(settings, fmt.Sprint("eject at ", o.GetFailurePercentageRequestVolume().GetValue()))
	}
	return strings.Join(settings, "; ")
}

func TestTrafficPolicyAppliesToEveryKindOfProxylessTarget(t *testing.T) {
	const byDefault = "ROUND_ROBIN LeastRequest RoundRobin"
	for want, policies := range map[string][]nodecache.Policy{
		byDefault:                        {{Retries: 3}, {RetryOn: "reset"}, {RetryOn: "internal", NoRetries: true}},
		"ROUND_ROBIN RoundRobin":         {{RoundRobin: true}, {NoOutliers: true}},
		"RING_HASH; x-user":              {{HashKey: "x-user"}},
		byDefault + "; 2 on unavailable": {{RetryOn: "reset,unavailable"}},
		byDefault + "; 4 on internal":    {{RetryOn: "internal", Retries: 4}, {RetryOn: "internal", Retries: 7}},
		byDefault + "; eject at 5":       {{OutlierFailures: 5}},
	} {
		for _, policy := range policies {
			t.Run(policy.String(), func(t *testing.T) {
				m := everyCluster(t, nil)
				m.addProxylessNames("pkg.v1.A", "web", "backend/prod/web/80/pkg.v1.A", "pods", "backend/prod/pods/80/pkg.v1.A")
				check := func(want string) {
					for _, target := range []string{"pkg.v1.A", "pods", "web"} { // web has a route
						m.expect(target, m.proxylessSettings(target), want)
					}
				}
				check(byDefault)
				m.revision("1", 1, 1, &policy)
				m.compile()
				check(want)
			})
		}
	}
}

// grpc-java 1.68 reads a larger limit as negative, and then fails every call.
func TestProxylessRequestLimitFitsASignedInteger(t *testing.T) {
	for annotated, want := range map[uint32]uint32{0: math.MaxInt32, 7: 7, math.MaxInt32 + 1: math.MaxInt32} {
		m := everyCluster(t, &nodecache.Policy{MaxRequests: annotated})
		m.addProxylessNames("pkg.v1.A", "backend/prod/pods/80")
		for _, name := range []string{"prod/pkg.v1.A", "backend/prod/pods/80"} {
			c := decode(t, m.seenBy("gRPC Java", xds.Cluster, name), &clusterv3.Cluster{})
			if got := c.GetCircuitBreakers().GetThresholds()[0].GetMaxRequests().GetValue(); got != want {
				t.Errorf("%s with the limit %d has max_requests %d, want %d", name, annotated, got, want)
			}
		}
	}
}

func TestDemotionsApplyToEveryKindOfProxylessTarget(t *testing.T) {
	m := newProxylessMesh(t)
	m.client("prod")
	clusters := []string{"backend/prod/web/50051", "backend/prod/web/50051/pkg.A"}
	m.addProxylessNames(clusters...)
	pool := resources.PoolID{Namespace: "prod", Service: web, Port: 50051}
	m.addProxylessNames("web:50051", "pkg.A")
	m.publish(m.c.AddProxylessClient("prod"))
	members := m.c.PoolMembers(m.dir, pool)[0]
	own := func(keep bool, weights ...float64) *resources.Steering {
		s := &resources.ProxylessSteering{Weights: map[string]float64{}, KeepLeastRequest: keep}
		for i, weight := range weights {
			s.Weights[members[i].ID] = weight
		}
		return &resources.Steering{Proxyless: s}
	}
	needsReports := own(true)
	needsReports.Proxyless.NeedsReports = true
	const unweighted = "LeastRequest RoundRobin"
	for _, c := range []struct {
		steering             *resources.Steering
		policies, localities string
	}{
		{nil, unweighted, "0:1=1000 0:2=1000"},
		{steering(resources.Adjustment{Member: members[0], Weight: 0.05}), unweighted, "0:2=1000 1:1=1000"},
		{steering(resources.Adjustment{Member: members[0], Weight: 0.3}), "WrrLocality", "0:2=1000 0:1=300"},
		{own(false, 0), unweighted, "0:2=1000 1:1=1000"},
		{own(false, 0, 0), unweighted, "0:1=1000 0:2=1000"},
		{own(false, 0.3), "WrrLocality", "0:1=300 0:2=1000"},
		{own(true, 0.3), "LeastRequest WrrLocality", "0:1=300 0:2=1000"},
		{needsReports, "LeastRequest WrrLocality", "0:1=1000 0:2=1000"},
	} {
		m.publish(m.c.SetSteering(m.dir, pool, c.steering))
		for _, name := range append(clusters, "prod/pkg.A") {
			m.expect(name, weights(decode(t, m.seenBy("gRPC Go", xds.Endpoint, name), &endpointv3.ClusterLoadAssignment{})), c.localities)
		}
		for _, target := range []string{"web:50051", "pkg.A"} {
			m.expect(target, m.proxylessSettings(target), "ROUND_ROBIN "+c.policies)
		}
	}
}

// A route retries only what all of its backends allow, and states the sum of its weights.
func TestProxylessRouteWithSeveralBackends(t *testing.T) {
	m := everyCluster(t, &nodecache.Policy{RetryOn: "unavailable"})
	m.pod("other", "10.0.1.1", nodecache.Serving)
	m.service("prod", "canary", rpc, "other")
	pods := nodecache.Name{Namespace: "prod", Name: "pods"}
	m.addProxylessNames("pods")
	for second, retries := range map[nodecache.Name]bool{pods: true, canary: false} {
		rule := to(web, 80)
		rule.Backends = append(rule.Backends, nodecache.RouteBackend{Service: second, Port: 80, Weight: 2})
		m.route(httpRoute("prod", "split", pods, rule))
		m.compile()
		a := m.firstAPIAction("pods")
		total := a.GetWeightedClusters().GetTotalWeight().GetValue() //nolint:staticcheck // grpc-js-xds 1.14.0 needs it
		if total != 3 || (a.GetRetryPolicy() != nil) != retries {
			t.Errorf("with %s: %v", second, a)
		}
	}
}

func TestSidecarsAndProxylessClientsShareNoCluster(t *testing.T) {
	m := newProxylessMesh(t)
	m.client("prod")
	m.route(httpRoute("prod", "r", web, to(web, 50051)))
	m.compile()
	const backend = "backend/prod/web/50051"
	m.addProxylessNames("web", backend, "pkg.A", "pkg.Nosuch")
	for _, name := range []string{"prod/pkg.A", backend} {
		if m.seenBy("envoy", xds.Cluster, name) == m.seenBy("gRPC C-core linux", xds.Cluster, name) {
			t.Errorf("%s is shared", name)
		}
	}
	if r := m.seenBy("envoy", xds.Cluster, "prod/pkg.Nosuch"); r != nil {
		t.Errorf("a sidecar gets %v", r.ID)
	}
	isFallback := func(addr string) bool { return strings.HasPrefix(addr, "10.96.") }
	if addrs := addrsOf(t, m.seenBy("gRPC Java", xds.Endpoint, backend)); len(addrs) != 3 || !isFallback(addrs[2]) {
		t.Errorf("endpoints of a gRPC client: %v", addrs)
	}
}

func TestProxylessListenerNamesANewClusterBeforeItRoutesToIt(t *testing.T) {
	m := newProxylessMesh(t)
	m.addProxylessNames("web")
	var steps []func() xds.Update
	m.c.StageProxylessRoutes("prod", []string{"web"}, func(step func() xds.Update) { steps = append(steps, step) })
	wait := func() {
		t.Helper()
		if len(steps) != 1 {
			t.Fatalf("%d steps are scheduled", len(steps))
		}
		step := steps[0]
		steps = nil
		m.publish(step())
	}
	routeTo := func(name string) {
		m.route(httpRoute("prod", "r", web, to(nodecache.Name{Namespace: "prod", Name: name}, 80)))
		m.compile()
	}

	before := m.apiRoutes("web")
	m.collect(nodecache.OwnerKey{UID: "rs-web-1"}, serves(1001, "pkg.A", "pkg.C"))
	m.compile()
	m.expect("a new gRPC service", m.apiRoutes("web"), before+"\n=/ -> backend/prod/web/50051/pkg.C")
	wait()
	if before = m.apiRoutes("web"); !strings.Contains(before, "/pkg.C/ -> ") || strings.Contains(before, "=/") {
		t.Errorf("after the wait:\n%s", before)
	}

	// A backend that is added during the wait gets its own wait.
	routeTo("one")
	routeTo("two")
	m.expect("a new backend", m.apiRoutes("web"), before+"\n=/ -> backend/prod/two/80")
	wait()
	m.expect("after the first wait", m.apiRoutes("web"), before+"\n=/ -> backend/prod/one/80\n=/ -> backend/prod/two/80")
	wait()
	m.expect("after the second wait", m.apiRoutes("web"), "/ -> backend/prod/two/80")

	routeTo("three")
	routeTo("two")
	wait()
	m.expect("a reverted change", m.apiRoutes("web"), "/ -> backend/prod/two/80")

	routeTo("three")
	m.removeProxylessNames("web")
	wait()
	m.expect("a released listener", m.apiRoutes("web"), "silence")
}
