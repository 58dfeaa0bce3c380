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

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

const (
	// maxStreams is the maximum number of streams per connection.
	maxStreams = 1 << 10
	// window is the flow control window in bytes, per stream and per connection. It is the minimum that gRPC allows.
	window = 64 << 10
	// readBuffer is the size of each connection's read buffer. Most requests are only a few bytes long.
	readBuffer = 4 << 10
)

// ServerOptions returns the gRPC server options that a [Server] requires:
//   - Keepalive pings are allowed every 10s, even without a stream. The gRPC default would respond to Envoy's
//     usual 30s interval with GOAWAY.
//   - Large requests are accepted, and streams per connection are limited.
//   - A custom codec writes the Server's pre-encoded responses. Other messages are encoded as usual. It
//     rejects requests that would take too much memory when decoded.
//   - Flow control windows are static. Otherwise gRPC would ping the client on every request to estimate the
//     window size.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.MaxRecvMsgSize(intake.MaxMessage),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ForceServerCodecV2(intake.Codec{CodecV2: table.Codec{CodecV2: encoding.GetCodecV2(proto.Name)}}),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.ReadBufferSize(readBuffer),
	}
}

// NewGRPCServer returns a gRPC server for s, configured with [ServerOptions] and opts. It registers the aggregated
// service and a per-type service for every type except secrets and extensions, each with SotW and delta.
func NewGRPCServer(s *Server, opts ...grpc.ServerOption) *grpc.Server {
	g := grpc.NewServer(append(ServerOptions(), opts...)...)
	discovery.RegisterAggregatedDiscoveryServiceServer(g, s)
	// Per-type streams are not ordered relative to each other. The ordering guarantees in the package comment apply
	// only to aggregated streams (xDS protocol, "Eventual consistency considerations").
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
const aggregated = xds.Type(served.Types)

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

// send sends responses, blocking while the client is not reading.
func (st *stream) send(g grpc.ServerStream, responses []table.Response) error {
	for i := range responses {
		if err := responses[i].Rewrite(st.delta); err != nil {
			return err
		}
		if err := intake.Queue(st.ctx, &responses[i]); err != nil {
			return err
		}
	}
	for i := range responses {
		r := &responses[i]
		st.setSendSince(time.Now())
		if err := g.SendMsg(r); err != nil {
			return err
		}
		st.setSendSince(time.Time{})
		if isLeaseNonce(r.Nonce) || r.Nonce == moduleNonce {
			continue
		}
		st.server.metrics.responses[r.Type].Inc()
		st.server.metrics.resources[r.Type].Add(float64(r.Count))
	}
	return nil
}

// setSendSince records when a send started. The zero time means that no send is in progress.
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
		if st.receiveLeaseReply(req) || st.receiveEndpointAck(req) {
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
