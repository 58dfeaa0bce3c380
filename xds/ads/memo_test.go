package ads_test

import (
	"slices"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestGrpcJSKeepsOnePodOfThePreviousAgent(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		var memory client.Memory
		for _, agent := range []struct {
			pods string
			want [][]string
		}{
			{"a b", [][]string{{"a", "b"}}},
			{"c", [][]string{{"c", "a"}, {"c"}}},
			{"c d", [][]string{{"c", "d"}}},
		} {
			s := newReadyServer(t, cluster("A", 1), claOfPods(t, agent.pods)).connect(client.Options{Node: grpcJS, Memory: memory})
			s.subscribe(cds, "A")
			s.expect(cds, "A")
			s.subscribe(eds, "A")
			for _, want := range agent.want {
				var assignment endpointv3.ClusterLoadAssignment
				if err := s.expect(eds, "A").Resources[0].Body.UnmarshalTo(&assignment); err != nil {
					t.Fatal(err)
				}
				var got []string
				for _, group := range assignment.GetEndpoints() {
					got = append(got, group.GetLocality().GetSubZone())
				}
				if !slices.Equal(got, want) {
					t.Errorf("from the agent with %q, the client got %q, want %q", agent.pods, got, want)
				}
			}
			s.expectNothing()
			memory = s.Memory()
		}
	})
}

func TestGrpcJSLosesOneRingOfThePreviousAgentAtATime(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		ring := func(name string) *xds.Resource {
			return resource(cds, name, &clusterv3.Cluster{Name: name, LbPolicy: clusterv3.Cluster_RING_HASH})
		}
		before := newReadyServer(t, cluster("A", 1), ring("B"), ring("C")).connect(client.Options{Node: grpcJS})
		before.subscribe(cds, "A", "B", "C")
		before.expect(cds, "A", "B", "C")
		bubble.Settle()

		w := newReadyServer(t, cluster("A", 2), cluster("B", 2), cluster("C", 2))
		s := w.connect(client.Options{Node: grpcJS, Memory: before.Memory()})
		s.subscribe(cds, "A", "B", "C")
		for _, want := range []int{2, 1, 0} {
			rings := 0
			for _, r := range s.expect(cds, "A", "B", "C").Resources {
				var c clusterv3.Cluster
				if err := r.Body.UnmarshalTo(&c); err != nil {
					t.Fatal(err)
				}
				if c.GetLbPolicy() == clusterv3.Cluster_RING_HASH {
					rings++
				}
			}
			if rings != want {
				t.Errorf("a response has %d rings, want %d", rings, want)
			}
		}
		s.expectNothing()
	})
}
