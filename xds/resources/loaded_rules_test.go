package resources_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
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

// rules returns the Services whose rules a namespace's main table holds.
func (m *callingMesh) rules(namespace string) string {
	return m.rulesIn(xds.ID{Type: xds.Route, Name: resources.RouteName, Scope: xds.TableScope(namespace, "on-demand")})
}

func (m *callingMesh) recentRules(namespace string) string {
	return m.rulesIn(xds.ID{Type: xds.Route, Name: envoy.Recent, Scope: xds.TableScope(namespace, envoy.Recent)})
}

func (m *callingMesh) rulesIn(id xds.ID) string {
	var names []string
	for _, h := range decode(m.t, m.published[id], &routev3.RouteConfiguration{}).GetVirtualHosts() {
		if name, ok := strings.CutSuffix(h.GetName(), "/80"); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// entry returns the address to which a client's re-entry cluster leads, "withheld", or "" if there is none.
func (m *callingMesh) entry(client resources.Client, service string) string {
	for _, scope := range client.ReentryScopes() {
		r := m.published[xds.ID{Type: xds.Cluster, Name: clusterFor(service), Scope: scope}]
		switch {
		case r == nil:
		case r.Delivery == xds.Withheld:
			return "withheld"
		default:
			endpoint := decode(m.t, r, &clusterv3.Cluster{}).GetLoadAssignment().GetEndpoints()[0].GetLbEndpoints()[0]
			return endpoint.GetEndpoint().GetAddress().GetSocketAddress().GetAddress()
		}
	}
	return ""
}

var shopper = resources.Client{Namespace: "shop"}

// The results of [callingMesh.entry].
const (
	toMainTable   = "127.0.0.1"
	toRecentTable = callstats.RecentAddress
)

func TestRulesAreLoadedByACallAndExpireWithItsCluster(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.addRouted("prod", "canary")
	m.compile()
	before := len(m.published)
	m.call("shop", "web.prod")
	m.expect("the main table at first", m.rules("shop"), "")
	m.expect("the recent rules at first", m.recentRules("shop"), "prod/web")
	m.expect("the backends at first", m.backends("shop"), "prod/web/80 []")
	m.wait(time.Second)
	m.expect("the main table after a second", m.rules("shop"), "prod/web")
	m.expect("a call between its passes", m.recentRules("shop"), "prod/web")
	m.expect("the cluster after a second", m.entry(shopper, "web.prod"), toRecentTable)
	m.wait(time.Hour)
	m.expect("the recent rules in the end", m.recentRules("shop"), "")
	m.expect("the caller's rules", m.rules("shop"), "prod/web")
	m.expect("the caller's backends", m.backends("shop"), "prod/web/80 []")
	m.expect("the rules of another namespace", m.rules("prod"), "")
	m.expect("the cluster in the end", m.entry(shopper, "web.prod"), toMainTable)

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
	const services = 100
	for i := range services {
		m.addRouted("prod", fmt.Sprint("s", i))
	}
	m.compile()
	rebuilds := 0
	for i := range services {
		before := m.rules("shop")
		m.call("shop", fmt.Sprint("s", i, ".prod"))
		if m.rules("shop") != before {
			rebuilds++
		}
		tables := map[string][]string{
			toMainTable:   strings.Fields(m.rules("shop")),
			toRecentTable: strings.Fields(m.recentRules("shop")),
		}
		for called := range i + 1 {
			entry := m.entry(shopper, fmt.Sprint("s", called, ".prod"))
			if !slices.Contains(tables[entry], fmt.Sprint("prod/s", called)) {
				t.Fatalf("after call %d, the cluster of Service %d leads to %q, which lacks its rules", i, called, entry)
			}
		}
		if recent := len(tables[toRecentTable]); recent > 50 {
			t.Fatalf("after call %d, the table of recent rules has %d Services", i, recent)
		}
	}
	if rebuilds > services/20 {
		t.Errorf("%d of %d first calls waited for the main table", rebuilds, services)
	}
	m.wait(time.Second)
	m.wait(time.Minute)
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
	const services = 40 // more than the table of recent rules takes at once
	for i := range services + 1 {
		m.addRouted("prod", fmt.Sprint("s", i))
	}
	m.compile()
	for i := range services {
		m.call("shop", fmt.Sprint("s", i+1, ".prod"))
	}
	m.expect("during the pause", m.rules("shop"), "")
	m.expect("the last cluster during the pause", m.entry(shopper, "s40.prod"), "withheld")
	isPaused = false
	m.publish(m.c.ResumeLoads())
	m.expect("the last cluster after the pause", m.entry(shopper, "s40.prod"), toMainTable)
	if got := len(strings.Fields(m.rules("shop"))); got != services || rebuilds != 1 {
		t.Errorf("after %d rebuilds, the table has %d Services", rebuilds, got)
	}

	isPaused = true
	u, _ := m.c.ResumeClusters(m.dir, "shop", "/sock", []string{clusterFor("s0.prod")}, true)
	m.publish(u)
	m.expect("a sidecar that already has the cluster", m.entry(shopper, "s0.prod"), toMainTable)
}

func TestDeletedRouteLeavesTheRecentRules(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.compile()
	m.call("shop", "web.prod")
	m.dir.RemoveRoute("prod/web")
	m.compile()
	m.expect("the recent rules", m.recentRules("shop"), "")
	m.expect("the backends", m.backends("shop"), "")
	m.expect("the cluster", m.entry(shopper, "web.prod"), "")
}

// Its cluster leads to the main table, which it is about to receive.
func TestReconnectingSidecarMergesRecentRules(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.compile()
	m.call("shop", "web.prod")
	u, _ := m.c.ResumeClusters(m.dir, "shop", "/sock", []string{clusterFor("web.prod")}, true)
	m.publish(u)
	m.expect("the rules", m.rules("shop"), "prod/web")
}

func TestSidecarOfAnEarlierReleaseWaitsForTheMainTable(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: -1})
	m.addRouted("prod", "web")
	m.compile()
	m.call("shop", "web.prod")
	earlier := resources.Client{Namespace: "shop", IsFromEarlierRelease: true}
	m.expect("before the merge", m.entry(earlier, "web.prod"), "withheld")
	m.publish(m.c.MergeRules())
	m.expect("after the merge", m.entry(earlier, "web.prod"), toMainTable)
	m.expect("the rules", m.rules("shop"), "prod/web")
}

func TestHedgedMethodsOfAnotherNamespaceArriveWithItsFirstCall(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: 100})
	m.podWithPolicy(web, "1-a", hedging("secret.S/Get"))
	m.compile()
	knows := func(namespace string) bool {
		id := xds.ID{Type: xds.Route, Name: resources.RouteName, Scope: xds.TableScope(namespace, "on-demand")}
		return bytes.Contains(m.published[id].Body.GetValue(), []byte("secret"))
	}
	if !knows("prod") || knows("shop") {
		t.Errorf("before a call: its own namespace has the method: %t, and another: %t", knows("prod"), knows("shop"))
	}
	call := resources.Call{Namespace: "shop", Authority: "web.prod:80", Path: "/secret.S/Get"}
	if got := m.c.HedgeDelay(call, nil); got != hedgeDelay {
		t.Errorf("the explanation has the delay %v", got)
	}
	m.call("shop", "web.prod")
	if !knows("shop") {
		t.Error("the caller lacks the method")
	}
	m.publish(m.c.ReleaseClusters("shop", "/sock", []string{clusterFor("web.prod")}))
	m.wait(time.Hour)
	if knows("shop") {
		t.Error("a former caller still has the method")
	}
}

func TestOnlyFewRulesOfTheSameNamespaceArePreloaded(t *testing.T) {
	m := newCallingMesh(t, resources.Options{MaxPreloadedBackends: 2})
	m.addRouted("prod", "web")
	m.addRouted("shop", "cart")
	m.compile()
	m.expect("before a call", m.rules("shop"), "shop/cart")
	m.expect("the backends before a call", m.backends("shop"), "shop/cart/80 []")
	m.call("shop", "web.prod")
	m.wait(time.Second)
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
