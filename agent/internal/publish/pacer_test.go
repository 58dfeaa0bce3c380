package publish

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/xds"
)

var pacedID = xds.ID{Type: xds.Endpoint, Name: "cart"}

// assignment has the pods from first to first+n in its first priority, and 500 others in its second.
func assignment(t *testing.T, first, n, draining int) xds.Update {
	cla := &endpointv3.ClusterLoadAssignment{ClusterName: pacedID.Name, Endpoints: []*endpointv3.LocalityLbEndpoints{{}, {Priority: 1}}}
	for i := range n + 500 {
		e := &endpointv3.LbEndpoint{
			HostIdentifier:      &endpointv3.LbEndpoint_EndpointName{EndpointName: fmt.Sprint(first + i)},
			HealthStatus:        corev3.HealthStatus_HEALTHY,
			LoadBalancingWeight: wrapperspb.UInt32(uint32(1 + first)),
		}
		if i < draining {
			e.HealthStatus = corev3.HealthStatus_DRAINING
		}
		locality := cla.Endpoints[min(i/n, 1)]
		locality.LbEndpoints = append(locality.LbEndpoints, e)
	}
	r, err := xds.NewResource(pacedID, cla)
	if err != nil {
		t.Fatal(err)
	}
	return xds.Update{Set: []*xds.Resource{r}}
}

// pacedServer records the versions that a pacer publishes.
type pacedServer struct {
	pacer
	mu       sync.Mutex
	versions []string
}

func newPacedServer() *pacedServer {
	s := &pacedServer{}
	s.pacer = newPacer(s.record)
	return s
}

func (s *pacedServer) record(due func() xds.Update) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range due().Set {
		if r.ID == pacedID {
			s.versions = append(s.versions, r.Version)
		}
	}
}

func (s *pacedServer) update(u xds.Update) { s.record(func() xds.Update { return s.pace(u) }) }

func TestRateOfUpdatesFallsWithTheClustersSize(t *testing.T) {
	for pods, want := range map[int]int{100: 60, 1000: 7, 3000: 3} {
		synctest.Test(t, func(t *testing.T) {
			s := newPacedServer()
			for i := range 60 {
				s.update(assignment(t, i, pods, 0))
				time.Sleep(99 * time.Millisecond)
			}
			time.Sleep(2 * maxPause)
			synctest.Wait()
			if len(s.versions) != want || s.versions[want-1] != assignment(t, 59, pods, 0).Set[0].Version || len(s.pauses) > 0 {
				t.Errorf("%d pods: %d updates and %d pauses, want %d that end with the last state", pods, len(s.versions), len(s.pauses), want)
			}
		})
	}
}

func TestUrgentUpdatesDoNotWait(t *testing.T) {
	set := func(id xds.ID) xds.Update { return xds.Update{Set: []*xds.Resource{{ID: id}}} }
	for name, c := range map[string]struct {
		update     xds.Update
		now, later int
	}{
		"a few pods drain":        {assignment(t, 1, 1000, 10), 1, 2},
		"many pods drain":         {assignment(t, 1, 1000, 100), 2, 2},
		"scale down":              {assignment(t, 1, 3, 0), 2, 2},
		"scale up":                {assignment(t, 1, 1100, 0), 2, 2},
		"the cluster changes":     {set(xds.ID{Type: xds.Cluster, Name: pacedID.Name}), 2, 2},
		"another cluster changes": {set(xds.ID{Type: xds.Cluster, Name: "other"}), 1, 2},
		"a route changes":         {set(xds.ID{Type: xds.Route}), 2, 2},
		"removal":                 {xds.Update{Remove: []xds.ID{pacedID}}, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newPacedServer()
			s.update(assignment(t, 0, 1000, 0))
			s.update(assignment(t, 1, 1000, 0))
			s.update(c.update)
			s.mu.Lock()
			now := len(s.versions)
			s.mu.Unlock()
			time.Sleep(2 * maxPause)
			if synctest.Wait(); now != c.now || len(s.versions) != c.later {
				t.Errorf("%s: %d updates immediately and %d later, want %d and %d", name, now, len(s.versions), c.now, c.later)
			}
		})
	}
}

func TestOnlyFrequentRebuildsOfLargeTablesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, rebuilds := tablePacer{}, map[string]int{}
		for range 1000 {
			for namespace, cost := range map[string]int{"small": 500_000, "large": 100 << 20} {
				if !p.MustWait(namespace) {
					p.Rebuilt(namespace, cost)
					rebuilds[namespace]++
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
		if rebuilds["small"] != 1000 || rebuilds["large"] != 14 {
			t.Errorf("rebuilds in 100 s: %v", rebuilds)
		}
	})
}
