package ads

import (
	"strings"
	"time"

	clusterservice "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	endpointservice "github.com/envoyproxy/go-control-plane/envoy/service/endpoint/v3"
	listenerservice "github.com/envoyproxy/go-control-plane/envoy/service/listener/v3"
	routeservice "github.com/envoyproxy/go-control-plane/envoy/service/route/v3"
	runtimeservice "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/keepalive"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

const (
	// maxRequest is the largest request in bytes: a client that reconnects with
	// 10,000 names and versions needs about 1.3 MB for each type. A larger one is
	// refused by its length, before it is read.
	maxRequest = 8 << 20
	// maxStreams bounds the streams of one connection.
	maxStreams = 1 << 10
	// window is the number of bytes that a client may send before the server reads them,
	// on one stream and on all of a connection: the least that gRPC allows.
	window = 64 << 10
	// readBuffer is the size of each connection's read buffer: most requests are some
	// bytes long.
	readBuffer = 4 << 10
)

// ServerOptions are the options that a gRPC server of a [Server] needs:
//   - It permits a keepalive ping each 10 s, also without a stream. With the default it
//     would answer Envoy's usual 30 s with GOAWAY.
//   - It accepts large requests, and bounds what one client may do.
//   - Its codec encodes the responses of the Server, and all other messages as usual.
//   - Its windows are fixed. Else gRPC would ping each client with every request, to find
//     out how wide the windows should be.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.MaxRecvMsgSize(maxRequest),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ForceServerCodecV2(table.Codec{CodecV2: encoding.GetCodecV2(proto.Name)}),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.ReadBufferSize(readBuffer),
	}
}

// NewGRPCServer returns a gRPC server with [ServerOptions] and opts that
// serves s: the aggregated service, and one for each type but secrets, SotW and delta.
func NewGRPCServer(s *Server, opts ...grpc.ServerOption) *grpc.Server {
	g := grpc.NewServer(append(ServerOptions(), opts...)...)
	discovery.RegisterAggregatedDiscoveryServiceServer(g, s)
	// The streams of single types have no order among them: what one type has to wait for
	// of another (see the package comment) holds on aggregated streams only (xDS protocol,
	// "Eventual consistency considerations").
	for t, desc := range [...]grpc.ServiceDesc{
		xds.Cluster:  clusterservice.ClusterDiscoveryService_ServiceDesc,
		xds.Endpoint: endpointservice.EndpointDiscoveryService_ServiceDesc,
		xds.Listener: listenerservice.ListenerDiscoveryService_ServiceDesc,
		xds.Route:    routeservice.RouteDiscoveryService_ServiceDesc,
		xds.Runtime:  runtimeservice.RuntimeDiscoveryService_ServiceDesc,
	} {
		single := grpc.ServiceDesc{ServiceName: desc.ServiceName, Metadata: desc.Metadata}
		for _, method := range desc.Streams {
			delta := strings.HasPrefix(method.StreamName, "Delta")
			method.Handler = func(_ any, g grpc.ServerStream) error { return s.serve(g, delta, xds.Type(t)) }
			single.Streams = append(single.Streams, method)
		}
		g.RegisterService(&single, nil)
	}
	return g
}

// aggregated is the type of a stream that carries all types.
const aggregated = xds.Type(xds.TypeCount)

// StreamAggregatedResources serves a SotW stream of all types.
func (s *Server) StreamAggregatedResources(g discovery.AggregatedDiscoveryService_StreamAggregatedResourcesServer) error {
	return s.serve(g, false, aggregated)
}

// DeltaAggregatedResources serves a delta stream of all types.
func (s *Server) DeltaAggregatedResources(g discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	return s.serve(g, true, aggregated)
}

func (s *Server) serve(g grpc.ServerStream, delta bool, only xds.Type) error {
	st := newStream(g.Context(), s, delta, only)
	return st.run(g)
}

// send sends responses. It waits while the client does not read.
func (st *stream) send(g grpc.ServerStream, responses []table.Response) error {
	for i := range responses {
		r := &responses[i]
		st.setSendSince(time.Now())
		if err := g.SendMsg(r); err != nil {
			return err
		}
		st.setSendSince(time.Time{})
		st.server.metrics.responses[r.Type].Inc()
		st.server.metrics.resources[r.Type].Add(float64(r.Count))
	}
	return nil
}

// setSendSince stores since when a response waits for the client to read; zero: none waits.
func (st *stream) setSendSince(since time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.sendSince = since
}

// receive reads and applies one request, and wakes the sending goroutine if it may have work.
func (st *stream) receive(g grpc.ServerStream) error {
	if st.delta {
		req := &discovery.DeltaDiscoveryRequest{}
		if err := g.RecvMsg(req); err != nil {
			return err
		}
		if st.receiveEndpointAck(req) {
			return nil
		}
		if err := st.receiveDelta(req); err != nil {
			return err
		}
		st.wake()
		return nil
	}
	req := &discovery.DiscoveryRequest{}
	if err := g.RecvMsg(req); err != nil {
		return err
	}
	if err := st.receiveSotW(req); err != nil {
		return err
	}
	st.wake()
	return nil
}
