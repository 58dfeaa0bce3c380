package client_test

import (
	"maps"
	"net"
	"slices"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// scriptedServer hands its streams to the test, which reads the requests and writes the responses.
type scriptedServer struct {
	discovery.UnimplementedAggregatedDiscoveryServiceServer
	sotw  chan discovery.AggregatedDiscoveryService_StreamAggregatedResourcesServer
	delta chan discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer
}

func (s *scriptedServer) StreamAggregatedResources(stream discovery.AggregatedDiscoveryService_StreamAggregatedResourcesServer) error {
	s.sotw <- stream
	<-stream.Context().Done()
	return nil
}

func (s *scriptedServer) DeltaAggregatedResources(stream discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	s.delta <- stream
	<-stream.Context().Done()
	return nil
}

// must returns the value of a call that cannot fail unless the test is broken.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, o client.Options) (*client.Stream, *scriptedServer) {
	script := &scriptedServer{
		sotw:  make(chan discovery.AggregatedDiscoveryService_StreamAggregatedResourcesServer, 1),
		delta: make(chan discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer, 1),
	}
	server, listener := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	discovery.RegisterAggregatedDiscoveryServiceServer(server, script)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	conn := must(grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { conn.Close() })
	stream := must(client.Open(t.Context(), conn, o))
	t.Cleanup(stream.Close)
	return stream, script
}

func resource(t xds.Type, name string) *anypb.Any {
	var m proto.Message = &clusterv3.Cluster{Name: name}
	if t == xds.Endpoint {
		m = &endpointv3.ClusterLoadAssignment{ClusterName: name}
	}
	return must(anypb.New(m))
}

func TestSecondSotWResponse(t *testing.T) {
	for _, tc := range []struct {
		name        string
		typ         xds.Type
		nack        string
		want        []string
		wantVersion string
	}{
		{"replaces all clusters", xds.Cluster, "", []string{"b"}, "version-b"},
		{"adds to the endpoints", xds.Endpoint, "", []string{"a", "b"}, "version-b"},
		{"changes nothing if it is rejected", xds.Cluster, "invalid", []string{"a"}, "version-a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			nacks := map[string]string{"version-b": tc.nack}
			stream, script := open(t, client.Options{
				Node:  &corev3.Node{Id: "shop/web"},
				Reply: func(r client.Response) client.Reply { return client.Reply{Nack: nacks[r.Version]} },
			})
			check(t, stream.Subscribe(tc.typ, "b", "a"))
			server := <-script.sotw
			if first := must(server.Recv()); first.GetNode().GetId() != "shop/web" {
				t.Errorf("first request: %v", first)
			}
			var answer *discovery.DiscoveryRequest
			for _, name := range []string{"a", "b"} {
				check(t, server.Send(&discovery.DiscoveryResponse{
					TypeUrl: tc.typ.URL(), VersionInfo: "version-" + name, Nonce: "nonce-" + name,
					Resources: []*anypb.Any{resource(tc.typ, name)},
				}))
				must(stream.Next(t.Context()))
				answer = must(server.Recv())
			}
			if answer.GetVersionInfo() != tc.wantVersion || answer.GetResponseNonce() != "nonce-b" || answer.GetNode() != nil ||
				answer.GetErrorDetail().GetMessage() != tc.nack || !slices.Equal(answer.GetResourceNames(), []string{"a", "b"}) {
				t.Errorf("answer: %v", answer)
			}
			if got := slices.Sorted(maps.Keys(stream.Resources(tc.typ))); !slices.Equal(got, tc.want) {
				t.Errorf("resources %q, want %q", got, tc.want)
			}
		})
	}
}

func TestDeltaStreamResumesFromMemory(t *testing.T) {
	var memory client.Memory
	memory.Resources[xds.Cluster] = map[string]client.Resource{"old": {Name: "old", Version: "1"}}
	stream, script := open(t, client.Options{Delta: true, Memory: memory})
	check(t, stream.Subscribe(xds.Cluster, "*"))
	check(t, stream.Subscribe(xds.Cluster, "new"))
	server := <-script.delta
	if got := must(server.Recv()).GetInitialResourceVersions(); !maps.Equal(got, map[string]string{"old": "1"}) {
		t.Errorf("the first request has the versions %v", got)
	}
	if got := must(server.Recv()).GetInitialResourceVersions(); len(got) != 0 {
		t.Errorf("the second request has the versions %v", got)
	}
	check(t, server.Send(&discovery.DeltaDiscoveryResponse{
		TypeUrl: xds.Cluster.URL(), Nonce: "nonce", RemovedResources: []string{"old"},
		Resources: []*discovery.Resource{{Name: "new", Version: "2", Resource: resource(xds.Cluster, "new")}},
	}))
	must(stream.Next(t.Context()))
	if got := stream.Memory().Resources[xds.Cluster]; len(got) != 1 || got["new"].Version != "2" {
		t.Errorf("resources %v", got)
	}
	if _, ok := memory.Resources[xds.Cluster]["old"]; !ok {
		t.Error("the stream changed the memory that it was given")
	}
}

func TestResponseOfAnUnknownTypeEndsTheStream(t *testing.T) {
	stream, script := open(t, client.Options{Delta: true})
	check(t, stream.Subscribe(xds.Cluster))
	check(t, (<-script.delta).Send(&discovery.DeltaDiscoveryResponse{TypeUrl: "type.googleapis.com/unknown"}))
	if _, err := stream.Next(t.Context()); err == nil || stream.Err() == nil {
		t.Errorf("Next returned %v, Err %v", err, stream.Err())
	}
}
