package nodecache_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

func costlyRoute(namespace, name string, age, cost int) *nodecache.Route {
	service := nodecache.Name{Namespace: namespace, Name: "api"}
	return &nodecache.Route{
		UID: namespace + name, Namespace: namespace, Name: name, Created: time.Unix(int64(1000-age), 0), Cost: cost,
		Parents: []nodecache.RouteParent{{Kind: "Service", Name: service}},
		Rules:   []nodecache.RouteRule{{Matches: make([]nodecache.RouteMatch, 1), Backends: []nodecache.RouteBackend{{Service: service}}}},
	}
}

func serviceWithPorts(namespace string, ports int) *nodecache.KubeService {
	s := &nodecache.KubeService{UID: namespace, Namespace: namespace, Name: "api"}
	for i := range ports {
		s.Ports = append(s.Ports, nodecache.ServicePort{Port: uint16(1 + i)})
	}
	return s
}

func TestNewestRoutesAreRefusedUntilTheirNamespaceHasRoom(t *testing.T) {
	var logged []string
	d := nodecache.New(nodecache.Options{})
	d.OnRefused(func(object, _ string) { logged = append(logged, object) })
	api := nodecache.Name{Namespace: "tenant", Name: "api"}
	want := func(served, refused string) {
		t.Helper()
		for names, routes := range map[*string][]*nodecache.Route{&served: d.RoutesOf(api), &refused: d.RefusedRoutesOf(api)} {
			var got []string
			for _, r := range routes {
				got = append(got, r.Name)
			}
			if !slices.Equal(got, strings.Fields(*names)) {
				t.Errorf("got the routes %q, want %q", got, *names)
			}
		}
	}
	const third = (64<<20)/3 - 1000
	d.UpsertService(serviceWithPorts("tenant", 1))
	for _, r := range []*nodecache.Route{
		costlyRoute("tenant", "new", 1, third), costlyRoute("tenant", "old", 2, third), costlyRoute("shop", "other", 0, 3*third),
	} {
		if err := d.UpsertRoute(r); err != nil {
			t.Fatal(err)
		}
	}
	want("new old", "")

	d.UpsertService(serviceWithPorts("tenant", 2))
	want("old", "new")
	r := d.Route("tenantnew")
	if r.Rules != nil || !strings.Contains(r.Refused, "namespace tenant has exceeded its budget of 64 MiB") ||
		!slices.Equal(logged, []string{"HTTPRoute tenant/new"}) || d.Route("shopother").Refused != "" {
		t.Errorf("refused %q, with %+v", logged, r)
	}
	d.RemoveRoute("tenantold")
	want("new", "")

	d.UpsertSlice(&nodecache.EndpointSlice{Namespace: "tenant", Name: "a", Service: "api", Endpoints: make([]nodecache.Endpoint, 1<<18)})
	want("new", "")
}

// podWithServices returns a ready pod that is its own owner. A higher number is a newer pod.
func podWithServices(namespace string, number, services int, export string) *nodecache.Pod {
	name := fmt.Sprint(namespace, "-", number)
	declared := nodecache.Declared{Port: 80}
	for i := range services {
		declared.Services = append(declared.Services, fmt.Sprintf("p%d.S%04d", number, i))
	}
	p := &nodecache.Pod{
		UID: name, Name: name, Created: time.Unix(int64(1+number), 0), State: nodecache.Serving,
		Addr: netip.AddrFrom4([4]byte{10, byte(len(namespace)), byte(number >> 8), byte(number)}),
		Common: &nodecache.Common{
			Namespace: namespace, Owner: nodecache.OwnerKey{UID: name}, OwnerName: "Pod/" + name, Export: export,
			Workload: nodecache.Workload{Namespace: namespace, Kind: "Pod", Name: name},
		},
	}
	if services > 0 {
		p.Declared = []nodecache.Declared{declared}
	}
	return p
}

func TestNewestOwnersLoseTheirClustersButKeepTheirPods(t *testing.T) {
	for export, fit := range map[string]int{"": 18, "a,b": 6, nodecache.ExportAll: 0} {
		d := nodecache.New(nodecache.Options{})
		for i := 30; i >= 0; i-- {
			d.UpsertPod(podWithServices("tenant", i, 1000, export))
		}
		d.UpsertPod(podWithServices("shop", 99, 100, export))
		for _, o := range d.Owners() {
			wantsRefused := o.Workload.Namespace == "tenant" && o.Created.Unix() > int64(fit)
			if (o.Refused != "") != wantsRefused || wantsRefused != slices.Contains(o.Ignored, o.Refused) || len(o.Pods) != 1 {
				t.Errorf("export %q: %s has %d pods, and is refused with %q", export, o.Name, len(o.Pods), o.Refused)
			}
		}
		if fit == 0 {
			continue
		}
		sub := d.Subscribe()
		sub.Poll()
		d.RemovePod("tenant-0")
		next := nodecache.OwnerKey{UID: fmt.Sprint("tenant-", fit)}
		if !slices.Contains(sub.Poll(), next) || d.Owner(next).Refused != "" || d.Counts().Retained != 0 {
			t.Errorf("export %q: a deleted owner still takes the room of %s", export, next)
		}
		sub.Close()
	}
}

func TestRouteInEffectSurvivesMorePortsAndOlderRoutes(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	d.Budget().Open()
	d.UpsertService(serviceWithPorts("tenant", 1))
	for _, r := range []*nodecache.Route{costlyRoute("tenant", "first", 1, 35<<20), costlyRoute("tenant", "older", 2, 35<<20)} {
		if err := d.UpsertRoute(r); err != nil {
			t.Fatal(err)
		}
	}
	d.UpsertService(serviceWithPorts("tenant", 2))
	if got := d.Limits().Refusals; d.Route("tenantfirst").Refused != "" || len(got) != 1 || got[0].Name != "older" {
		t.Errorf("refused: %v", got)
	}
}

func TestWorkloadKeepsItsServicesThroughScalingAndRollouts(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	d.Budget().Open()
	pod := func(revision, replica int) *nodecache.Pod {
		p := podWithServices("tenant", 0, 500, nodecache.ExportAll)
		p.UID, p.Created = fmt.Sprint("api-", revision, "-", replica), time.Unix(int64(1000*revision), 0)
		p.Name, p.Addr = p.UID, netip.AddrFrom4([4]byte{10, 99, byte(revision), byte(replica)})
		p.Owner, p.Workload.Kind = nodecache.OwnerKey{UID: fmt.Sprint("api-", revision)}, "Deployment"
		return p
	}
	check := func(step string, revision, targets int) {
		t.Helper()
		if o := d.Owner(pod(revision, 0).Owner); o.Refused != "" || len(o.Targets("p0.S0000")) != targets {
			t.Errorf("%s: %d targets, want %d; %s", step, len(o.Targets("p0.S0000")), targets, o.Refused)
		}
	}
	d.UpsertPod(pod(1, 0))
	d.UpsertPod(podWithServices("tenant", 7, 500, nodecache.ExportAll)) // is older, and waits for room
	for replica := range 100 {
		d.UpsertPod(pod(1, replica))
	}
	check("scaled beyond the room for endpoints", 1, 32)
	d.UpsertPod(pod(2, 0))
	for replica := range 100 {
		d.RemovePod(pod(1, replica).UID)
	}
	check("rolled out", 2, 1)
	d.RemovePod(pod(2, 0).UID)
	d.UpsertPod(pod(2, 1))
	check("scaled to zero and back", 2, 1)
	if d.Owner(nodecache.OwnerKey{UID: "tenant-7"}).Refused == "" {
		t.Error("the budget is not full")
	}
}

func TestDiscoveredNamesHaveABudgetPerNamespace(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	methods := slices.Repeat([]string{strings.Repeat("M", 500)}, 16_000)
	commit := func(namespace string, number int) *nodecache.PortInfo {
		r := d.UpsertPod(podWithServices(namespace, number, 0, ""))
		port := nodecache.PortInfo{Port: 80, State: nodecache.PortServes, Services: []nodecache.Service{{Name: "a.S", Methods: methods}}}
		if err := d.Commit(r, &nodecache.Info{Ports: []nodecache.PortInfo{port}}); err != nil {
			t.Fatal(err)
		}
		return &d.Owner(r.Key).Info.Ports[0]
	}
	for i := range 4 {
		commit("tenant", i)
	}
	if p := commit("tenant", 4); p.Services != nil || !strings.Contains(p.Detail, "budget of 32 MiB") {
		t.Errorf("the fifth result has %d services: %s", len(p.Services), p.Detail)
	}
	if o := d.Owner(nodecache.OwnerKey{UID: "tenant-4"}); o.Lacks(o.Pods[0].Pod, 80, "a.S") {
		t.Error("a refused result removes the endpoint")
	}
	if commit("shop", 0).Services == nil || commit("tenant", 3).Services == nil {
		t.Error("another namespace has no room, or a repeated result counts twice")
	}
	d.RemovePod("tenant-0")
	d.Expire(time.Now().Add(time.Hour))
	if commit("tenant", 4).Services == nil {
		t.Error("an expired owner still takes room")
	}
}

func TestPodCannotJoinAnOwnerOfAnotherNamespace(t *testing.T) {
	victim, intruder := podWithServices("shop", 1, 1, ""), podWithServices("tenant", 0, 1, "")
	intruder.Owner = victim.Owner
	for _, pods := range [][]*nodecache.Pod{{victim, intruder}, {intruder, victim}} {
		d := nodecache.New(nodecache.Options{})
		d.UpsertPods(pods)
		for _, o := range d.Owners() {
			if len(o.Pods) != 1 || o.Pods[0].Namespace != o.Workload.Namespace {
				t.Errorf("%s in %s has %d pods", o.Name, o.Workload.Namespace, len(o.Pods))
			}
		}
	}
}
