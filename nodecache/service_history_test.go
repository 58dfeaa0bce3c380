package nodecache_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// After many events, a directory must equal one that received only the final objects, and a subscriber must reach the
// same state through notifications.
func TestOrderOfServiceEventsDoesNotMatter(t *testing.T) {
	for seed := range uint64(300) {
		rnd := testseed.Rand(seed, 1)
		d := nodecache.New(nodecache.Options{})
		s := subscribeServices(t, d)
		fronts, sls, pods := map[string]*nodecache.KubeService{}, map[string]*nodecache.EndpointSlice{}, map[string]*nodecache.Pod{}
		routes := map[string]*nodecache.Route{}
		seen, seenFronts := map[nodecache.OwnerKey]string{}, map[nodecache.Name]string{}
		for range 60 {
			name, uid := fmt.Sprint("s", rnd.IntN(3)), fmt.Sprint("p", rnd.IntN(4))
			switch rnd.IntN(9) {
			case 0:
				fronts[name] = kubeService(name, rnd.IntN(3))
				d.UpsertService(fronts[name])
			case 1:
				delete(fronts, name)
				d.RemoveService(nodecache.Name{Namespace: "prod", Name: name})
			case 2, 3, 4:
				var members []string
				for i := range 4 {
					if rnd.IntN(2) == 0 {
						members = append(members, fmt.Sprint("p", i))
					}
				}
				sl := onPort(endpointSlice(fmt.Sprint("slice", rnd.IntN(4)), name, members...), uint16(1000+rnd.IntN(2)))
				sls[sl.Name] = sl
				d.UpsertSlice(sl)
			case 7:
				r := route(fmt.Sprint("r", rnd.IntN(3)), 1, name, fmt.Sprint("s", rnd.IntN(3)))
				r.Kind = nodecache.RouteKind(rnd.IntN(2))
				routes[r.UID] = r
				must(t, d.UpsertRoute(r))
			case 8:
				r := fmt.Sprint("r", rnd.IntN(3))
				delete(routes, r)
				d.RemoveRoute(r)
			case 5:
				p := pod(uid, addr(1+rnd.IntN(250)), withOwner(ownerKey(fmt.Sprint("o", rnd.IntN(2)))))
				pods[uid] = p
				d.UpsertPod(p)
			case 6:
				for n := range sls {
					delete(sls, n)
					d.RemoveSlice(nodecache.Name{Namespace: "prod", Name: n})
					break
				}
			}
			for _, key := range s.Poll() {
				seen[key] = fmt.Sprint(servicesOfOwner(d, key), paths(d, key))
			}
			for _, name := range s.PollServices() {
				seenFronts[name] = serviceState(d, name)
			}
			for i := range 3 {
				if name := prodName(fmt.Sprint("s", i)); serviceState(d, name) != seenFronts[name] && seenFronts[name]+serviceState(d, name) != "[]" {
					t.Fatalf("seed %d: %s is %q, and was last told %q", seed, name, serviceState(d, name), seenFronts[name])
				}
			}
			for _, k := range []nodecache.OwnerKey{ownerKey("o0"), ownerKey("o1")} {
				if got := fmt.Sprint(servicesOfOwner(d, k), paths(d, k)); servicesOfOwner(d, k) != "gone" && got != seen[k] {
					t.Fatalf("seed %d: %s stands behind %q, and was last told %q", seed, k, got, seen[k])
				}
			}
		}
		end := nodecache.New(nodecache.Options{})
		for _, p := range pods {
			end.UpsertPod(p)
		}
		for _, f := range fronts {
			end.UpsertService(f)
		}
		for _, sl := range sls {
			end.UpsertSlice(sl)
		}
		for _, r := range routes {
			must(t, end.UpsertRoute(r))
		}
		for i := range 3 {
			if name := prodName(fmt.Sprint("s", i)); serviceState(d, name) != serviceState(end, name) {
				t.Fatalf("seed %d: %s is %q, want %q", seed, name, serviceState(d, name), serviceState(end, name))
			}
		}
		for uid := range pods {
			if got, want := endpointsOf(d, uid), endpointsOf(end, uid); got != want {
				t.Fatalf("seed %d: %s stands behind %q, want %q", seed, uid, got, want)
			}
		}
		for uid := range pods {
			d.RemovePod(uid)
		}
		for uid := range routes {
			d.RemoveRoute(uid)
		}
		for n := range sls {
			d.RemoveSlice(nodecache.Name{Namespace: "prod", Name: n})
		}
		for n := range fronts {
			d.RemoveService(nodecache.Name{Namespace: "prod", Name: n})
		}
		s.Close()
		if left := d.Sizes(); len(left) != 0 {
			t.Fatalf("seed %d: left over %v", seed, left)
		}
	}
}

func endpointsOf(d *nodecache.Directory, uid string) string {
	m, _ := d.PodView(uid)
	var out []string
	for _, e := range m.Endpoints {
		out = append(out, fmt.Sprint(e.Service.KubeService, e.Service.Created.Minute(), e.Service.Ports, e.Service.Hints))
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// serviceState returns what the directory has of a Service: itself, its pods with the knowledge
// of their owners, and its routes.
func serviceState(d *nodecache.Directory, name nodecache.Name) string {
	var out []string
	if v := d.Service(name); v != nil {
		out = append(out, fmt.Sprint(v.KubeService, v.Created.Minute()))
		for _, e := range v.Endpoints {
			out = append(out, e.Endpoint.Pod, fmt.Sprint(e.Addr, e.Slice.Ports, e.State, e.Reason))
			if p := d.Pod(e.Endpoint.Pod); p != nil {
				out = append(out, p.Addr.String(), d.Owner(p.Owner).Knowledge.String())
			}
		}
	}
	for _, r := range slices.Concat(d.RoutesOf(name), d.RoutesTo(name)) {
		out = append(out, fmt.Sprint(r.UID, r.Kind, r.Rules))
	}
	return fmt.Sprint(out)
}
