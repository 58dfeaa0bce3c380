package ads_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

func numberedNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("prod/pkg.S%05d", i)
	}
	return names
}

// subscribeAll subscribes to all types and receives the first responses.
func (s *stream) subscribeAll(cluster, listener, route string) {
	s.w.t.Helper()
	s.subscribe(cds)
	s.expect(cds, cluster)
	s.subscribe(eds, cluster)
	s.expect(eds, cluster)
	s.subscribe(lds)
	s.expect(lds, listener)
	s.subscribe(rds, route)
	s.expect(rds, route)
}

func TestAdditionsComeInOrder(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta})
		s.subscribeAll("A", "L", "R")
		w.set(route("R", 2), listener("L", 2), cla("A", 2), cluster("A", 2))
		s.expect(cds, "A")
		s.expect(eds, "A")
		s.expect(lds, "L")
		s.expect(rds, "R")
		s.expectNothing()
	}
}

func TestEndpointsWaitBrieflyForRuntimeValues(t *testing.T) {
	runtime := func(rev float64) *xds.Resource {
		layer := &structpb.Struct{Fields: map[string]*structpb.Value{"rev": structpb.NewNumberValue(rev)}}
		return resource(xds.Runtime, "V", &runtimev3.Runtime{Name: "V", Layer: layer})
	}
	w := newReadyServer(t, cla("A", 1), runtime(1))
	s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
		return client.Reply{Silent: r.Type == xds.Runtime}
	}})
	s.subscribe(eds, "A")
	s.expect(eds, "A")
	began := time.Now()
	s.subscribe(xds.Runtime, "V")
	s.expect(xds.Runtime, "V")
	w.set(runtime(2), cla("A", 2))
	s.expect(eds, "A")
	if waited := time.Since(began); waited < time.Second { // load can only lengthen it
		t.Errorf("the endpoints overtook the runtime values after %v", waited)
	}
}

func TestRoutesWaitForClustersThatCannotBeSentYet(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
			return client.Reply{Silent: r.Type == cds}
		}})
		s.subscribeAll("A", "L", "R") // the client does not acknowledge the clusters
		w.set(cluster("A", 2), route("R", 2), listener("L", 2))
		w.set(cla("B", 1))
		s.subscribe(eds, "B") // the cluster was sent, so the CLA need not wait
		s.expect(eds, "B")
		if err := s.Ack(cds, ""); err != nil {
			t.Fatal(err)
		}
		s.expect(cds, "A")
		s.expect(eds, "A")
		s.expect(lds, "L")
		s.expect(rds, "R")
	}
}

func TestRemovedClusterLeavesAfterTheRouteThatNamedIt(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
	s := w.delta()
	s.subscribeAll("A", "L", "R")
	w.server.Publish(xds.Update{
		Set:    []*xds.Resource{cluster("B", 1), cla("B", 1), route("R", 2)},
		Remove: []xds.ID{cluster("A", 1).ID, cla("A", 1).ID},
	})
	s.expect(cds, "B")
	s.expect(rds, "R")
	s.expect(cds, "-A")
	s.expect(eds, "-A")
	s.expectNothing()
}

func TestSotWRemovedClusterStaysInTheSetUntilTheRouteIsSent(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), listener("L", 1), route("R", 1))
	s := w.sotw()
	s.subscribe(cds)
	s.expect(cds, "A")
	s.subscribe(rds, "R")
	s.expect(rds, "R")
	w.server.Publish(xds.Update{
		Set:    []*xds.Resource{cluster("B", 1), route("R", 2)},
		Remove: []xds.ID{cluster("A", 1).ID},
	})
	s.expect(cds, "A", "B")
	s.expect(rds, "R")
	s.expect(cds, "B")
	s.expectNothing()
}

// envoy#13009: a cluster that is sent again warms until its CLA is sent again.
func TestCLAFollowsItsCluster(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1), cluster("B", 1), cla("B", 1))
		s := w.connect(client.Options{Delta: delta})
		s.subscribe(cds, "A", "B")
		s.expect(cds, "A", "B")
		s.subscribe(eds, "A", "B")
		s.expect(eds, "A", "B")
		w.set(cluster("A", 2))
		if delta {
			s.expect(cds, "A")
		} else {
			s.expect(cds, "A", "B")
		}
		s.expect(eds, "A")
		s.expectNothing()
	}
}

// Envoy acknowledges a cluster only once it has the cluster's CLA.
func TestCLAOfAWarmingClusterDoesNotWaitForTheClustersUpdate(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1))
		s := w.connect(client.Options{Delta: delta, Reply: ignoring(cds)})
		s.subscribe(cds, "A")
		s.expect(cds, "A")
		w.set(cluster("A", 2))
		s.subscribe(eds, "A")
		s.expect(eds, "A")
		if err := s.Ack(cds, ""); err != nil {
			t.Fatal(err)
		}
		s.expect(cds, "A")
		s.expect(eds, "A")
		s.expectNothing()
	}
}

func TestLargeAnswersComeInChunks(t *testing.T) {
	filler, err := structpb.NewStruct(map[string]any{"filler": string(make([]byte, 300<<10))})
	if err != nil {
		t.Fatal(err)
	}
	w := newReadyServer(t)
	names := numberedNames(10)
	for _, n := range names {
		w.set(resource(cds, n, &clusterv3.Cluster{Name: n,
			Metadata: &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{"x": filler}}}))
	}
	s := w.delta()
	s.subscribe(cds)
	got := map[string]bool{}
	for len(got) < len(names) {
		r := s.next()
		size := 0
		for _, res := range r.Resources {
			if got[res.Name] {
				t.Fatalf("%s twice", res.Name)
			}
			got[res.Name] = true
			size += proto.Size(&discovery.Resource{Name: res.Name, Version: res.Version, Resource: res.Body})
		}
		if size > 1<<20 {
			t.Fatalf("a response of %d bytes", size)
		}
	}
	s.expectNothing()
}

func TestLargeSotWAnswersForEDSAndRDSComeInChunks(t *testing.T) {
	w := newReadyServer(t)
	names := numberedNames(10)
	for _, n := range names {
		w.set(resource(rds, n, &routev3.RouteConfiguration{Name: n, InternalOnlyHeaders: []string{strings.Repeat("x", 300<<10)}}))
	}
	s := w.sotw()
	s.subscribe(rds, names...)
	var got []string
	for len(got) < len(names) {
		r := s.next()
		size := 0
		for _, res := range r.Resources {
			size += len(res.Body.GetValue())
		}
		if size > 1<<20 {
			t.Fatalf("a response of %d bytes", size)
		}
		got = append(got, r.Names()...)
	}
	slices.Sort(got)
	if !slices.Equal(got, names) {
		t.Fatalf("got %q", got)
	}
	s.expectNothing()
}

// envoy#22418: a cluster that was sent on this stream needs its CLA, even if the client has an
// equal one.
func TestLateCLAOfAClusterThatWasSentIsSent(t *testing.T) {
	w := newReadyServer(t, cluster("A", 2))
	w.setCompleteness(xds.Shared, xds.Failed)
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("", cluster("A", 1), cla("A", 1))})
	s.subscribe(cds)
	s.expect(cds, "A")
	s.subscribe(eds, "A")
	s.expectNothing()
	w.set(cla("A", 1))
	s.expect(eds, "A")
	s.expectNothing()
}

func TestVersionsFollowFromContentAlone(t *testing.T) {
	answer := func(delta bool, publish func(*testServer)) string {
		w := newReadyServer(t)
		publish(w)
		s := w.connect(client.Options{Delta: delta})
		s.subscribe(cds)
		return s.expect(cds, "A", "B").Version
	}
	for _, delta := range []bool{true, false} {
		one := answer(delta, func(w *testServer) { w.set(cluster("A", 1), cluster("B", 1)) })
		two := answer(delta, func(w *testServer) {
			w.set(cluster("B", 7), cluster("C", 1))
			w.remove(cluster("C", 1))
			w.set(cluster("B", 1))
			w.set(cluster("A", 1))
		})
		other := answer(delta, func(w *testServer) { w.set(cluster("A", 1), cluster("B", 2)) })
		if one != two || one == other || one == "" {
			t.Fatalf("delta %v: %q, %q, other content %q", delta, one, two, other)
		}
	}
}

func TestMemoryDoesNotGrowWithRemovedNames(t *testing.T) {
	w := newReadyServer(t, cluster("stays", 1))
	s := w.delta()
	s.subscribe(cds, "stays", "c-00999", "never")
	s.expect(cds, "stays", "-c-00999", "-never")
	for i := range 1000 {
		r := cluster(fmt.Sprintf("c-%05d", i), 1)
		w.set(r)
		if i == 999 {
			s.expect(cds, "c-00999")
		}
		w.remove(r)
	}
	s.expect(cds, "-c-00999")
	for i := range 1000 {
		r := cluster(fmt.Sprintf("e-%05d", i), 1)
		w.set(r)
		w.remove(r)
	}
	// By now, the IDs of removed names have been reused.
	for i := range 1000 {
		w.set(cluster(fmt.Sprintf("d-%05d", i), 1))
	}
	s.expectNothing()
	w.set(cluster("never", 1))
	s.expect(cds, "never")
	w.set(cluster("c-00999", 2))
	s.expect(cds, "c-00999")
	w.set(cluster("stays", 2))
	s.expect(cds, "stays")
}

// newServerWithGrace returns a ready server with the given grace period.
func newServerWithGrace(t *testing.T, grace time.Duration, resources ...*xds.Resource) *testServer {
	w := newTestServer(t, ads.Options{Grace: grace})
	w.server.SetReady()
	w.set(resources...)
	return w
}

func ignoring(t xds.Type) func(client.Response) client.Reply {
	return func(r client.Response) client.Reply { return client.Reply{Silent: r.Type == t} }
}

func TestRemovedClusterStaysUntilTheRouteWithoutItIsAccepted(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newServerWithGrace(t, time.Hour, cluster("A", 1), cla("A", 1), cluster("B", 1), cla("B", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta, Reply: ignoring(rds)})
		s.subscribe(cds)
		s.expect(cds, "A", "B")
		s.subscribe(eds, "A", "B")
		s.expect(eds, "A", "B")
		s.subscribe(rds, "R")
		s.expect(rds, "R")
		if err := s.Ack(rds, ""); err != nil {
			t.Fatal(err)
		}
		w.server.Publish(xds.Update{Set: []*xds.Resource{route("R", 2)}, Remove: []xds.ID{cluster("A", 1).ID, cla("A", 1).ID}})
		s.expect(rds, "R")
		// Endpoints are updated meanwhile. The cluster is not removed before the ACK.
		for rev := 2; rev < 10; rev++ {
			w.set(cla("B", rev))
			s.expect(eds, "B")
		}
		if err := s.Ack(rds, ""); err != nil {
			t.Fatal(err)
		}
		if delta {
			s.expect(cds, "-A")
			s.expect(eds, "-A")
		} else {
			s.expect(cds, "B")
		}
	}
}

func TestRemovedClusterLeavesAfterTheGraceThoughTheRouteIsNotAccepted(t *testing.T) {
	for name, reply := range map[string]client.Reply{"silent": {Silent: true}, "refused": {Nack: "no"}} {
		t.Run(name, func(t *testing.T) {
			w := newServerWithGrace(t, 50*time.Millisecond, cluster("A", 1), cluster("B", 1), route("R", 1))
			first := true
			s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
				if r.Type != rds || first {
					first = first && r.Type != rds
					return client.Reply{}
				}
				return reply
			}})
			s.subscribe(cds)
			s.expect(cds, "A", "B")
			s.subscribe(rds, "R")
			s.expect(rds, "R")
			w.server.Publish(xds.Update{Set: []*xds.Resource{route("R", 2)}, Remove: []xds.ID{cluster("A", 1).ID}})
			s.expect(rds, "R")
			s.expect(cds, "-A")
		})
	}
}

// Envoy requests a CLA only once it has the cluster. A route that needs both must come after
// both.
func TestRouteWaitsForTheCLAThatIsAskedForAfterItsCluster(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newServerWithGrace(t, time.Hour, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta, Reply: ignoring(cds)})
		s.subscribeAll("A", "L", "R")
		if err := s.Ack(cds, ""); err != nil {
			t.Fatal(err)
		}
		w.set(cluster("B", 1), cla("B", 1), listener("L", 2), route("R", 2))
		if delta {
			s.expect(cds, "B")
		} else {
			s.expect(cds, "A", "B")
		}
		w.set(cla("A", 2)) // endpoints are updated while the route waits
		s.expect(eds, "A")
		s.subscribe(eds, "B")
		s.expect(eds, "B")
		s.expect(lds, "L")
		s.expect(rds, "R")
	}
}

func TestRouteWaitsAtMostTheGraceForACLAThatIsNotRequested(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newServerWithGrace(t, 50*time.Millisecond, cluster("A", 1), cla("A", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta})
		s.subscribe(cds)
		s.subscribe(rds, "R")
		s.expect(cds, "A")
		s.expect(rds, "R")
		// Further clusters must not extend the wait.
		w.set(route("R", 2))
		for rev := 2; ; rev++ {
			w.set(cluster("A", rev))
			if r := s.next(); r.Type == rds {
				break
			}
		}
	}
}

// A reconnecting client's routes may reference a cluster that has since been removed. The client must keep the cluster
// until it accepts new routes, regardless of the order of its requests.
func TestRemovalAfterReconnectWaitsForTheOtherTypesFirstRequests(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithGrace(t, time.Hour, cluster("B", 1), cla("B", 1), listener("L", 1), route("R", 2))
		s := w.connect(client.Options{Delta: true, Memory: memoryOf("", cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1)), Reply: ignoring(rds)})
		s.subscribe(cds)
		w.waitFor("the request has come", func() bool { return len(w.server.Clients()) == 1 })
		s.subscribe(eds, "A")
		s.subscribe(lds)
		s.subscribe(rds, "R")
		s.expect(cds, "B")
		s.subscribe(eds, "B")
		got := []string{}
		for range 3 {
			r := s.next()
			if len(r.Removed) > 0 && r.Type == cds {
				t.Fatalf("removed %q before the route was accepted", r.Removed)
			}
			got = append(got, r.Type.String())
			if r.Type == rds {
				break
			}
		}
		if got[len(got)-1] != "rds" {
			t.Fatalf("no route: %q", got)
		}
		if err := s.Ack(rds, ""); err != nil {
			t.Fatal(err)
		}
		for {
			if r := s.next(); r.Type == cds {
				if len(r.Removed) != 1 || r.Removed[0] != "A" {
					t.Fatalf("got %q and %q", r.Names(), r.Removed)
				}
				return
			}
		}
	})
}

func TestRemovalAfterReconnectOfAClientThatAsksForClustersOnlyIsNotLost(t *testing.T) {
	w := newServerWithGrace(t, 20*time.Millisecond, cluster("B", 1))
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("", cluster("A", 1))})
	if err := s.Send(cds, &discovery.DeltaDiscoveryRequest{InitialResourceVersions: map[string]string{"A": "1"}}); err != nil {
		t.Fatal(err)
	}
	s.expect(cds, "B", "-A")
}

func TestGRPCClientGetsClustersBeforeEndpointsThatItRequestedFirst(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cluster("A", 2), cla("A", 2))
		reconnect := func() *stream {
			node := &corev3.Node{Id: "prod/a-1", UserAgentName: "gRPC Java"}
			s := w.connect(client.Options{Node: node, Memory: memoryOf("v1", cluster("A", 1), cla("A", 1))})
			s.subscribe(eds, "A")
			return s
		}
		s := reconnect()
		time.Sleep(ads.DefaultGrace / 2)
		s.subscribe(cds, "A")
		s.expect(cds, "A")
		s.expect(eds, "A")

		reconnect().expect(eds, "A") // after the grace period, if it never requests a cluster
	})
}
