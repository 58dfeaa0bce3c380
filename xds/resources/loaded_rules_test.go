package resources_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// callingMesh has sidecars with on-demand clusters in the namespaces prod and shop.
type callingMesh struct {
	*mesh
	now time.Time
}

func newCallingMesh(t *testing.T, o resources.Options) *callingMesh {
	m := &callingMesh{mesh: newMesh(t), now: time.Unix(1, 0)}
	m.world = newWorldOf(t, o)
	for _, namespace := range []string{"prod", "shop"} {
		u, err := m.c.AddNamespace(namespace, resources.OnDemand)
		if err != nil {
			t.Fatal(err)
		}
		m.publish(u)
	}
	return m
}

// addRouted adds a Service whose route sends calls to the Service itself.
func (m *callingMesh) addRouted(namespace, name string) {
	service := nodecache.Name{Namespace: namespace, Name: name}
	m.service(namespace, name, api)
	m.route(httpRoute(namespace, name, service, to(service, 80)))
}

func clusterFor(service string) string { return "at/" + service + ":80/a.B" }

func (m *callingMesh) call(namespace, service string) {
	u, _ := m.c.RequestClusters(m.dir, namespace, "/sock", []string{clusterFor(service)}, 1)
	m.publish(u)
}

func (m *callingMesh) wait(d time.Duration) {
	m.publish(m.c.ExpireClusters(m.now))
	m.now = m.now.Add(d)
	m.publish(m.c.ExpireClusters(m.now))
}

// rules returns the Services whose rules a namespace's table holds.
func (m *callingMesh) rules(namespace string) string {
	var names []string
	id := xds.ID{Type: xds.Route, Name: resources.RouteName, Scope: xds.TableScope(namespace, "on-demand")}
	for _, h := range decode(m.t, m.published[id], &routev3.RouteConfiguration{}).GetVirtualHosts() {
		if name, ok := strings.CutSuffix(h.GetName(), "/80"); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// reentry returns the delivery of a re-entry cluster, or [xds.InOrder] if there is none.
func (m *callingMesh) reentry(namespace, service string) xds.Delivery {
	scope := resources.Client{Namespace: namespace}.ReentryScopes()[0]
	if r := m.published[xds.ID{Type: xds.Cluster, Name: clusterFor(service), Scope: scope}]; r != nil {
		return r.Delivery
	}
	return xds.InOrder
}

func TestRulesAreLoadedByACallAndExpireWithItsCluster(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.addRouted("prod", "canary")
	m.compile()
	before := len(m.published)
	m.call("shop", "web.prod")
	m.wait(time.Hour)
	m.expect("the caller's rules", m.rules("shop"), "prod/web")
	m.expect("the caller's backends", m.backends("shop"), "prod/web/80 []")
	m.expect("the rules of another namespace", m.rules("prod"), "")
	if got := m.reentry("shop", "web.prod"); got != xds.AfterRoutes {
		t.Errorf("the cluster has the delivery %d", got)
	}

	m.publish(m.c.ReleaseClusters("shop", "/sock", []string{clusterFor("web.prod")}))
	m.wait(time.Minute)
	m.expect("during a reconnect", m.rules("shop"), "prod/web")
	m.wait(5 * time.Minute)
	m.expect("later", m.rules("shop"), "")
	if len(m.published) != before || m.c.RequestedBytes("shop") != 0 {
		t.Errorf("%d resources and %d bytes remain, want %d resources", len(m.published), m.c.RequestedBytes("shop"), before)
	}
}

func TestRouteChangeSendsOnlyTheTablesThatHoldIt(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.addRouted("prod", "canary")
	m.compile()
	m.call("shop", "web.prod")
	m.route(httpRoute("prod", "canary", canary, to(web, 80)))
	if u := m.compile(); !u.Empty() {
		t.Errorf("a route without callers has changed %d resources", len(u.Set))
	}
	m.route(httpRoute("prod", "web", web, to(canary, 80)))
	for _, r := range m.compile().Set {
		if !strings.Contains(string(r.Scope), "shop") {
			t.Errorf("%v has changed", r.ID)
		}
	}
	m.expect("the caller's backends", m.backends("shop"), "prod/canary/80 []")
}

func TestFirstCallsNeitherWaitForChangesNorPayForTheirRules(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1, TablePacer: waitingNamespaces{"shop/clients": true}})
	const services = 20
	for i := range services {
		m.addRouted("prod", fmt.Sprint("s", i))
	}
	m.compile()
	for i := range services {
		service := fmt.Sprint("s", i, ".prod")
		m.call("shop", service)
		if got := len(strings.Fields(m.rules("shop"))); got != i+1 || m.reentry("shop", service) != xds.AfterRoutes {
			t.Fatalf("after call %d, the table has %d Services, and the delivery is %d", i+1, got, m.reentry("shop", service))
		}
	}
	// The limits page promises about 10,000 names.
	if got, want := m.c.RequestedBytes("shop")/services, budget.Requested.Size/10_000; got > want {
		t.Errorf("a name counts %d bytes, want at most %d", got, want)
	}
}

func TestPausedLoadsWithholdTheirClustersAndShareARebuild(t *testing.T) {
	isPaused, rebuilds := true, 0
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1, PaceLoad: func(_ string, rebuild func()) {
		if !isPaused {
			rebuilds++
			rebuild()
		}
	}})
	for _, name := range []string{"a", "b", "c"} {
		m.addRouted("prod", name)
	}
	m.compile()
	m.call("shop", "a.prod")
	m.call("shop", "b.prod")
	m.expect("during the pause", m.rules("shop"), "")
	if got := m.reentry("shop", "b.prod"); got != xds.Withheld {
		t.Errorf("without its rules, the cluster has the delivery %d", got)
	}
	isPaused = false
	m.publish(m.c.ResumeLoads())
	m.expect("after the pause", m.rules("shop"), "prod/a prod/b")
	if got := m.reentry("shop", "b.prod"); got != xds.AfterRoutes || rebuilds != 1 {
		t.Errorf("after %d rebuilds, the cluster has the delivery %d", rebuilds, got)
	}

	isPaused = true
	u, _ := m.c.ResumeClusters(m.dir, "shop", "/sock", []string{clusterFor("c.prod")}, true)
	m.publish(u)
	m.expect("a sidecar that already has the cluster", m.rules("shop"), "prod/a prod/b prod/c")
}

func TestOnlyFewRulesOfTheSameNamespaceArePreloaded(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: 2})
	m.addRouted("prod", "web")
	m.addRouted("shop", "cart")
	m.compile()
	m.expect("before a call", m.rules("shop"), "shop/cart")
	m.expect("the backends before a call", m.backends("shop"), "shop/cart/80 []")
	m.call("shop", "web.prod")
	m.expect("after a call", m.rules("shop"), "prod/web shop/cart")
	m.expect("a namespace that calls nothing", m.rules("prod"), "prod/web")

	for i := range 10 {
		m.addRouted("shop", fmt.Sprint("s", i))
	}
	m.compile()
	m.expect("the rules of a small namespace", m.rules("prod"), "prod/web")
	m.expect("the rules of a large namespace", m.rules("shop"), "prod/web")

	for i := range 10 {
		m.dir.RemoveRoute(fmt.Sprint("shop/s", i))
	}
	m.compile()
	m.wait(time.Minute)
	m.expect("shortly after the routes are gone", m.rules("shop"), "prod/web")
	m.wait(5 * time.Minute)
	m.expect("later", m.rules("shop"), "prod/web shop/cart")
}
