package ads_test

import (
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// claOfPods returns the CLA of cluster A, with a locality for each of the space-separated pods.
func claOfPods(t *testing.T, pods string) *xds.Resource {
	assignment := &endpointv3.ClusterLoadAssignment{ClusterName: "A"}
	for _, pod := range strings.Fields(pods) {
		socket := &corev3.SocketAddress{Address: pod, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 80}}
		address := &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: socket}}
		assignment.Endpoints = append(assignment.Endpoints, &endpointv3.LocalityLbEndpoints{
			Locality: &corev3.Locality{SubZone: pod},
			LbEndpoints: []*endpointv3.LbEndpoint{{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}},
			}},
		})
	}
	r, err := xds.NewResource(cla("A", 1).ID, assignment)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestGrpcJSKeepsOnePodUntilItHasTheReplacements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cluster("A", 1), claOfPods(t, "a b"))
		s := w.connect(client.Options{Node: grpcJS})
		s.subscribe(cds, "A")
		s.expect(cds, "A")
		s.subscribe(eds, "A")
		s.expect(eds, "A")
		for _, step := range []struct {
			pods string
			want []string
		}{
			{"b c", []string{"b c"}},
			{"d", []string{"d c", "d"}},
			{"", []string{""}},
			{"e", []string{"e"}},
		} {
			w.set(claOfPods(t, step.pods))
			for _, want := range step.want {
				var assignment endpointv3.ClusterLoadAssignment
				if err := s.expect(eds, "A").Resources[0].Body.UnmarshalTo(&assignment); err != nil {
					t.Fatal(err)
				}
				var got []string
				for _, group := range assignment.GetEndpoints() {
					got = append(got, group.GetLocality().GetSubZone())
				}
				if strings.Join(got, " ") != want {
					t.Errorf("after a change to %q, the client got %q, want %q", step.pods, got, want)
				}
			}
			s.expectNothing()
		}
	})
}
