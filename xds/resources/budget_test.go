package resources_test

import (
	"fmt"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// refusals returns the problems of the compiler's limits.
func (m *mesh) refusals() string { return fmt.Sprint(diagnosis.OfLimits(m.c.Limits())) }

func TestTranscodingHasABudget(t *testing.T) {
	m := newMesh(t, "shop")
	m.service("prod", "web", api, "a")
	r := httpRoute("prod", "r", web, to(web, 80), to(web, 80))
	r.Rules[0].Matches[0].Path = "/first"
	m.route(r)
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), withHTTPRules("A", "lib.Books"))
	m.compile()
	m.linkDescriptors(func(*nodecache.PortInfo) (*transcode.Set, error) {
		return &transcode.Set{Descriptors: make([]byte, budget.Transcoding.Size/24), Services: []string{"lib.Books"}}, nil
	})
	for path, fits := range map[string]bool{"/first": true, "/second": false} {
		c, _ := m.c.Choose("shop", "web.prod", routetable.Call{Path: path}, false)
		if (c.Transcodes != nil) != fits || strings.Contains(c.NotTranscoded, "budget of 256 MiB") == fits {
			t.Errorf("%s is transcoded to %q: %s", path, c.Transcodes, c.NotTranscoded)
		}
	}
	if !strings.HasSuffix(m.transcodedBy("shop"), " -") || !strings.Contains(m.refusals(), "prod/HTTPRoute/r: JSON requests are not transcoded") {
		t.Errorf("the table transcodes the second rule, or the compiler reports only %s", m.refusals())
	}
}

// setEndpoints gives a Service in the namespace prod endpoints without pods.
func (m *mesh) setEndpoints(service string, n int) {
	slice := &nodecache.EndpointSlice{Namespace: "prod", Name: service, Service: service, Ports: []nodecache.EndpointPort{{Name: api.Name, Port: 80}}}
	for i := range n {
		addr := netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})
		slice.Endpoints = append(slice.Endpoints, nodecache.Endpoint{Addrs: []netip.Addr{addr}, Ready: true})
	}
	m.dir.UpsertSlice(slice)
	m.compile()
}

func TestBackendsBeyondTheBudgetKeepSomeEndpoints(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(budget.MinMemory / 10 * 9))
	m := newMesh(t, "prod")
	m.service("prod", "web", api)
	r := httpRoute("prod", "r", web, to(web, 80))
	r.Kind, r.Rules[0].Matches = nodecache.GRPCRoute, nil
	for i := range 60 {
		r.Rules[0].Matches = append(r.Rules[0].Matches, nodecache.RouteMatch{Service: fmt.Sprint("a.S", i)})
	}
	m.route(r)
	for _, pods := range []int{10, 1000, 20} {
		m.setEndpoints("web", pods)
		var sizes []int
		for _, backend := range strings.Split(m.backends("prod"), "] ") {
			sizes = append(sizes, strings.Count(backend, ":80"))
		}
		isReported := strings.Contains(m.refusals(), "prod/Service/web: only some pods")
		isReduced := slices.Min(sizes) < pods
		if len(sizes) != 60 || slices.Min(sizes) < budget.MinEndpoints || isReported != isReduced || isReduced != (pods == 1000) {
			t.Errorf("with %d pods, the backends have %v endpoints; %s", pods, sizes, m.refusals())
		}
	}
}

func TestRouteOfAnotherNamespaceDoesNotChangeABackendsRetries(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api, "a")
	m.service("tenant", "api", api)
	m.dir.UpsertPod(&nodecache.Pod{
		UID: "a", Name: "a", State: nodecache.Serving, Addr: netip.MustParseAddr("10.0.0.1"),
		Common: &nodecache.Common{
			Namespace: "prod", Owner: nodecache.OwnerKey{UID: "a"}, Workload: nodecache.Workload{Namespace: "prod", Kind: "Pod", Name: "a"},
			Policy: &nodecache.Policy{Retries: 5, ConnectTimeout: time.Second},
		},
	})
	own, foreign := to(web, 80), to(web, 80)
	own.Backends[0].Granted, foreign.Backends[0].Granted, foreign.Retry = true, false, &nodecache.RouteRetry{Attempts: 1}
	cluster := func(r *nodecache.Route) *clusterv3.Cluster {
		m.route(r)
		m.compile()
		return decode(t, m.published[xds.ID{Type: xds.Cluster, Name: "backend/prod/web/80", Scope: xds.BackendScope("prod")}], &clusterv3.Cluster{})
	}
	before := cluster(httpRoute("prod", "r", web, own))
	if after := cluster(httpRoute("tenant", "r", nodecache.Name{Namespace: "tenant", Name: "api"}, foreign)); !proto.Equal(before, after) {
		t.Errorf("the cluster changed from\n%v\nto\n%v", before, after)
	}
}

func TestPreloadedClustersOfANamespaceHaveABudget(t *testing.T) {
	m := newMesh(t)
	for i := range 9 {
		s := &nodecache.KubeService{UID: fmt.Sprint(i), Namespace: "tenant", Name: fmt.Sprint("s", i), Type: "ClusterIP"}
		for port := range 1000 {
			s.Ports = append(s.Ports, nodecache.ServicePort{Port: uint16(1 + port)})
		}
		m.dir.UpsertService(s)
	}
	m.service("shop", "web", api)
	clusters := len(m.c.AuthorityClusters(m.dir, "tenant").Set) / 2
	if clusters*budget.ClusterBytes > budget.Preloaded.Size || !strings.Contains(m.refusals(), "for preloaded clusters") {
		t.Errorf("%d clusters; reported %.200q", clusters, m.refusals())
	}
	if len(m.c.AuthorityClusters(m.dir, "shop").Set) == 0 {
		t.Error("another namespace gets no clusters")
	}
}

// waitingNamespaces is a pacer that makes each namespace wait after one rebuild.
type waitingNamespaces map[string]bool

func (w waitingNamespaces) MustWait(namespace string) bool  { return w[namespace] }
func (w waitingNamespaces) Rebuilt(namespace string, _ int) { w[namespace] = true }

func TestPostponedRoutesDelayNoEndpointsAndNoOtherNamespace(t *testing.T) {
	waiting := waitingNamespaces{}
	m := newMesh(t)
	m.world = newWorldOf(t, resources.Options{TablePacer: waiting})
	m.client("prod")
	m.client("tenant")
	m.service("prod", "web", api, "a")
	m.service("prod", "canary", api, "b")
	m.route(httpRoute("tenant", "r", web, to(web, 80)))
	m.compile()
	delete(waiting, "prod")

	m.route(httpRoute("tenant", "r", web, to(canary, 80)))
	m.pod("a", "10.0.0.1", nodecache.Serving)
	m.compile()
	m.expect("while the tenant waits", m.backends("tenant"), "prod/web/80 [10.0.0.1:1000 HEALTHY]")
	m.route(httpRoute("prod", "own", canary, to(canary, 80)))
	m.compile()
	m.expect("another namespace's route", m.backends("prod"), "prod/canary/80 []")

	m.pod("b", "10.0.0.2", nodecache.Serving)
	m.compile()
	m.expect("endpoints of a namespace that waits", m.backends("prod"), "prod/canary/80 [10.0.0.2:1000 HEALTHY]")
	clear(waiting)
	m.compile()
	m.expect("afterward", m.backends("tenant"), "prod/canary/80 [10.0.0.2:1000 HEALTHY]")
}
