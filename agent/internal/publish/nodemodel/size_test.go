//go:build integration

package nodemodel_test

import (
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
)

var unrelated = flag.Int("unrelated", 40, "number of unrelated objects of each kind in the size test's control")

// maxGrowth is how much more work an event may cause with ten times as many unrelated objects.
const maxGrowth = 1.3

// growingEvent is the negative control. It allocates ballastPerObject bytes for each unrelated object.
const (
	growingEvent     = "copy the unrelated objects"
	ballastPerObject = 100
)

// scene is a node whose sidecars call one Service.
type scene struct {
	*node
	tls                      string
	called, uncalled, routed *fakecluster.Service
	caller                   *caller
	added                    int
	ballast                  []byte
}

// unrelatedKinds add one object that no event involves.
var unrelatedKinds = map[string]func(s *scene, namespace, name string){
	"pods":           func(s *scene, namespace, name string) { s.cluster.AddService(namespace, name, 10, withTLS(s.tls)) },
	"empty Services": func(s *scene, namespace, name string) { s.cluster.AddService(namespace, name, 0) },
	"routes":         func(s *scene, namespace, name string) { s.cluster.AddService(namespace, name, 1).Route() },
	"policies":       func(s *scene, namespace, name string) { s.cluster.AddService(namespace, name, 1).Protect() },
	"namespaces":     func(s *scene, _, name string) { s.cluster.Put("namespaces", "", name, nil) },
	"deleted namespaces": func(s *scene, _, name string) {
		if s.added%4 == 0 { // each takes long
			s.addCaller(name, "ReplicaSet", "web-1", "").leave()
		}
	},
}

// sizeEvents leave the cluster as large as it was.
var sizeEvents = map[string]func(*scene){
	"nothing":                  func(*scene) { time.Sleep(10 * time.Second) },
	"call":                     func(s *scene) { s.caller.call(s.called) },
	"replace a called pod":     func(s *scene) { s.called.Replace(0, step) },
	"replace an uncalled pod":  func(s *scene) { s.uncalled.Replace(0, step) },
	"replace a route's pod":    func(s *scene) { s.routed.Replace(0, step) },
	"roll out":                 func(s *scene) { s.called.RollOut(step); s.caller.call(s.called) },
	"add and delete a policy":  func(s *scene) { s.uncalled.Protect(); time.Sleep(step); s.uncalled.Unprotect() },
	"add and delete a route":   func(s *scene) { s.uncalled.Route(); time.Sleep(step); s.uncalled.Unroute() },
	"start and stop a sidecar": func(s *scene) { s.addCaller("shop", "Job", "report", s.tls).leave() },
	"add and delete a Service": func(s *scene) {
		added := s.cluster.AddService("other", "new", 2, withTLS(s.tls))
		time.Sleep(step)
		added.Delete()
	},
	// Any new Service has no endpoints if it arrives before its EndpointSlice, but that depends on the scheduler.
	"add and delete an empty Service": func(s *scene) {
		added := s.cluster.AddService("other", "new", 0)
		time.Sleep(step)
		added.Delete()
	},
	growingEvent: func(s *scene) { s.ballast = make([]byte, ballastPerObject*s.added) },
}

// growsWith lists the exceptions. A route table has the rules of all routes, and is sent as a whole.
var growsWith = map[string]string{"add and delete a route": "routes", "start and stop a sidecar": "routes"}

var workUnits = [...]string{"allocations", "allocated bytes", "map writes", "sent resources", "sent bytes"}

type work [len(workUnits)]int64

// periodicWork allows for the timers that fire during one measurement but not another.
var periodicWork = work{200, 16 << 10}

// growthFrom describes each unit in which w exceeds small by more than is allowed.
func (w work) growthFrom(small work) (grown []string) {
	for i, unit := range workUnits {
		if float64(w[i]-periodicWork[i]) > maxGrowth*float64(small[i]) {
			grown = append(grown, fmt.Sprintf("%d %s instead of %d", w[i], unit, small[i]))
		}
	}
	return grown
}

func (s *scene) workSoFar() work {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return work{int64(m.Mallocs), int64(m.TotalAlloc), s.kernel.writes.Load(), s.sentResources.Load(), s.sentBytes.Load()}
}

// measure returns the work for each event. It is the least of several runs, because maps grow at random times.
func (s *scene) measure() map[string]work {
	time.Sleep(3 * time.Minute)
	all := map[string]work{}
	for _, name := range slices.Sorted(maps.Keys(sizeEvents)) {
		least := s.measureOnce(name)
		for range 6 {
			for i, amount := range s.measureOnce(name) {
				least[i] = min(least[i], amount)
			}
		}
		all[name] = least
	}
	return all
}

// measureOnce returns the work for one event. It repeats the event if a watch restarts meanwhile, which happens at
// random times, and allocates a megabyte for the in-memory connection.
func (s *scene) measureOnce(event string) (spent work) {
	for range 30 {
		clear(s.caller.totals)
		requests := s.apiRequests.Load()
		before := s.workSoFar()
		sizeEvents[event](s)
		time.Sleep(2 * time.Second)
		for i, after := range s.workSoFar() {
			spent[i] = after - before[i]
		}
		if s.apiRequests.Load() == requests {
			return spent
		}
	}
	s.t.Fatalf("%s: the agent sent a request to the API server in every run", event)
	return spent
}

func (s *scene) add(kind string, n int) {
	for range n {
		s.added++
		unrelatedKinds[kind](s, fmt.Sprint("team-", s.added%20), fmt.Sprint("app-", s.added))
	}
}

func TestWorkDoesNotGrowWithUnrelatedObjects(t *testing.T) {
	for _, kind := range slices.Sorted(maps.Keys(unrelatedKinds)) {
		t.Run(kind, func(t *testing.T) {
			forEachMode(t, func(t *testing.T, tls string) { testSize(t, kind, tls) })
		})
	}
}

func testSize(t *testing.T, kind, tls string) {
	s := &scene{node: startNode(t, fakecluster.New(), realMaps), tls: tls}
	s.called = s.cluster.AddService("shop", "cart", 3, withTLS(tls))
	s.uncalled = s.cluster.AddService("other", "stock", 3, withTLS(tls))
	s.routed = s.cluster.AddService("other", "search", 3, withTLS(tls)).Route()
	s.add(kind, *unrelated)
	s.caller = s.addCaller("shop", "ReplicaSet", "web-1", tls)
	s.caller.call(s.called)
	small, clusters := s.measure(), len(s.caller.endpoints())
	s.add(kind, *unrelated*9)
	for event, large := range s.measure() {
		grown := large.growthFrom(small[event])
		switch {
		case event == growingEvent && len(grown) == 0:
			t.Errorf("%s: the growth from %v to %v %q was not found", event, small[event], large, workUnits)
		case event != growingEvent && len(grown) > 0 && growsWith[event] != kind:
			t.Errorf("%s: with ten times as many %s, %s", event, kind, strings.Join(grown, "; "))
		}
	}
	if now := len(s.caller.endpoints()); now > clusters {
		t.Errorf("the sidecar has %d clusters, and had %d with a tenth of the %s", now, clusters, kind)
	}
	if w := small["replace a called pod"]; w[3] == 0 || (w[2] > 0) != (tls != "") {
		t.Errorf("replacing a called pod causes %v %q; want resources, and map writes only with mTLS", w, workUnits)
	}
}
