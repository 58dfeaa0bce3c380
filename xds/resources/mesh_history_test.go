package resources_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// After any changes in any order the published resources are those of a new compiler that sees only
// the final state. That also holds if changes are postponed.
func TestRoutesDependOnTheFinalStateAlone(t *testing.T) {
	for seed := range uint64(200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rnd := testseed.Rand(seed, 1)
			m, waiting := newMesh(t), waitingNamespaces{}
			options := resources.Options{MaxPreloadedBackends: []int{0, 0, -1, 1}[seed/2%4]}
			paced := options
			if seed%2 == 1 {
				paced.TablePacer = waiting
			}
			m.world = newWorldOf(t, paced)
			addClients := func(m *mesh) {
				m.client("prod")
				if options.MaxPreloadedBackends == 0 {
					m.client("shop")
					return
				}
				u, _ := m.c.AddNamespace("shop", resources.OnDemand)
				m.publish(u)
				u, _ = m.c.RequestClusters(m.dir, "shop", "/sock", []string{"at/web.prod:80/", "at/canary.prod:81/"}, 2)
				m.publish(u)
			}
			addClients(m)
			pick := func(names ...string) string { return names[rnd.IntN(len(names))] }
			service := func() nodecache.Name {
				return nodecache.Name{Namespace: "prod", Name: pick("web", "canary", "third")}
			}
			for range 150 {
				switch rnd.IntN(12) {
				case 0, 1:
					port := nodecache.ServicePort{Name: pick("api", "grpc"), Port: uint16(80 + rnd.IntN(2))}
					m.service("prod", service().Name, port, pick("a", "b", "c"))
				case 2:
					m.dir.RemoveService(service())
				case 3:
					m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: service().Name + "-" + pick("a", "b", "c")})
				case 4, 5:
					uid := pick("a", "b", "c")
					m.pod(uid, "10.0.0."+fmt.Sprint(1+rnd.IntN(4)), nodecache.PodState(1+rnd.IntN(2)))
				case 6:
					m.dir.RemovePod(pick("a", "b", "c"))
				case 7:
					key := nodecache.OwnerKey{UID: "rs-" + pick("a", "b", "c")}
					if r, err := m.dir.Begin(key); err == nil {
						service := pick("lib.Books", "lib.Films")
						p := withHTTPRules("hash of "+service, service)
						if err := m.dir.Commit(r, &nodecache.Info{Ports: []nodecache.PortInfo{p}}); err != nil {
							t.Fatal(err)
						}
					}
				case 8, 9, 10:
					var rules []nodecache.RouteRule
					for range 1 + rnd.IntN(2) {
						rule := to(service(), uint16(80+rnd.IntN(2)))
						rule.Backends = append(rule.Backends, nodecache.RouteBackend{Service: service(), Port: 80, Weight: uint32(rnd.IntN(3))})
						rule.Matches = []nodecache.RouteMatch{{Path: pick("/", "/a", "/b"), PathType: nodecache.MatchPrefix}}
						rules = append(rules, rule)
					}
					r := httpRoute(pick("prod", "shop", "other"), pick("x", "y"), service(), rules...)
					if rnd.IntN(3) == 0 {
						r.Kind = nodecache.GRPCRoute
						for i := range r.Rules {
							r.Rules[i].Matches = []nodecache.RouteMatch{{Service: pick("", "lib.Books", "lib.Films")}}
						}
					}
					m.route(r)
				case 11:
					m.dir.RemoveRoute(pick("prod", "shop", "other") + "/" + pick("x", "y"))
				}
				if rnd.IntN(3) == 0 {
					m.compile()
				}
				if rnd.IntN(3) == 0 {
					m.linkDescriptors(good)
				}
				if rnd.IntN(5) == 0 {
					delete(waiting, pick("prod", "shop", "other"))
				}
			}
			for range 3 { // each rebuild makes its namespace wait again
				clear(waiting)
				m.compile()
			}
			m.linkDescriptors(good)
			settle := func(m *mesh) { // rules and placeholders expire, and preloading resumes
				for step := range 4 {
					clear(waiting)
					m.publish(m.c.ExpireClusters(time.Unix(1, 0).AddDate(0, 0, 2*step)))
				}
			}
			settle(m)
			c, err := resources.New(options)
			if err != nil {
				t.Fatal(err)
			}
			late := &mesh{world: &world{t: t, c: c, published: map[xds.ID]*xds.Resource{}, evidence: map[xds.Scope]xds.Completeness{}}, dir: m.dir, sub: m.dir.SubscribeServices()}
			late.compile()
			late.linkDescriptors(good)
			addClients(late)
			settle(late)
			for id, r := range late.published {
				if got := m.published[id]; got == nil || got.Version != r.Version {
					t.Errorf("%v is not published as it is", id)
				}
			}
			for id := range m.published {
				if late.published[id] == nil {
					t.Errorf("%v is published still", id)
				}
			}
			if t.Failed() {
				t.Logf("routes of prod: %v\nand late: %v", m.hosts("prod"), late.hosts("prod"))
			}
		})
	}
}
