package ads_test

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

var grpcJS = &corev3.Node{Id: "prod/a-1", UserAgentName: "gRPC Node Pure JS"}

// twoClusters returns the resources of the clusters A and B.
func twoClusters(rev int) []*xds.Resource {
	return []*xds.Resource{cluster("A", rev), cla("A", rev), cluster("B", rev), cla("B", rev)}
}

func TestGrpcJSGetsOneAssignmentPerResponse(t *testing.T) {
	for _, memory := range []client.Memory{{}, memoryOf("v1", twoClusters(9)...)} { // the second client reconnects
		w := newReadyServer(t, twoClusters(1)...)
		s := w.connect(client.Options{Node: grpcJS, Memory: memory})
		s.subscribe(cds, "A", "B")
		s.expect(cds, "A", "B")
		s.subscribe(eds, "A", "B")
		s.expect(eds, "A")
		s.expect(eds, "B")
		w.set(cla("A", 2), cla("B", 2))
		s.expect(eds, "A")
		s.expect(eds, "B")
		s.expectNothing()
	}
}

func TestGrpcJSGetsOneChangedClusterPerResponse(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cluster("A", 1), cluster("B", 1), cluster("C", 1))
		s := w.connect(client.Options{Node: grpcJS})
		s.subscribe(cds, "A", "B", "C")
		s.expect(cds, "A", "B", "C")
		bubble.Settle()
		w.set(cluster("A", 2), cluster("B", 2), cluster("C", 2))
		for want := 1; want <= 3; want++ {
			changed := 0
			for _, r := range s.expect(cds, "A", "B", "C").Resources {
				if proto.Equal(r.Body, cluster(r.Name, 2).Body) {
					changed++
				}
			}
			if changed != want {
				t.Errorf("response %d has %d changed clusters", want, changed)
			}
		}
		s.expectNothing()
	})
}
