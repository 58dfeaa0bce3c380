// Package client is a minimal ADS client, SotW and delta, for the CLI and for tests. It stores the resources that it
// receives without interpreting them, and ACKs or NACKs each response as configured.
package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

// maxResponse is the maximum response size in bytes. It is large because SotW CDS and LDS responses contain all
// resources.
const maxResponse = 64 << 20

// Dial returns a client connection to the Unix socket at path. It connects lazily, on first use.
func Dial(path string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("unix:"+path, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponse)),
	}, opts...)...)
}

// Memory is the state that a client carries over from one stream to the next. The zero value represents a new client.
type Memory struct {
	// Resources holds the client's clusters, endpoints, listeners and routes, by type and name.
	Resources [4]map[string]Resource
	// Versions are the last accepted SotW versions.
	Versions [4]string
}

// Resource is a resource as it was received.
type Resource struct {
	Name string
	// Version is the resource version for delta, and the response version for SotW.
	Version string
	Body    *anypb.Any
}

// Response is a response as it was received.
type Response struct {
	Type      xds.Type
	Version   string // version_info or system_version_info
	Nonce     string
	Resources []Resource
	Removed   []string
	// Identifier is control_plane.identifier.
	Identifier string
}

// Names returns the resource names in response order.
func (r Response) Names() []string {
	names := make([]string, len(r.Resources))
	for i := range r.Resources {
		names[i] = r.Resources[i].Name
	}
	return names
}

// Reply specifies how the client replies to a response. The zero value is an ACK.
type Reply struct {
	Nack   string // if set, NACK with this message
	Silent bool   // send neither ACK nor NACK
}

// Options configures a [Stream].
type Options struct {
	Delta bool
	// Node is sent with the first request. If nil, an empty node is sent.
	Node *corev3.Node
	// Memory is the state from an earlier stream. Its versions are sent in the first request of each type.
	Memory Memory
	// Reply chooses the reply to each response, and runs on the receiving goroutine. If nil, every response is
	// accepted.
	Reply func(Response) Reply
}

// Stream is one aggregated stream. Its methods are safe for concurrent use.
type Stream struct {
	opts      Options
	responses chan Response
	cancel    context.CancelFunc
	// One of these is nil.
	delta discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesClient
	sotw  discovery.AggregatedDiscoveryService_StreamAggregatedResourcesClient

	// order makes each change of a subscription, and each response with its reply, one step. It is taken before mu.
	order sync.Mutex
	// mu guards the fields below and serializes requests.
	mu       sync.Mutex
	nodeSent bool
	types    [served.Types]typeState
	err      error
}

type typeState struct {
	requested bool
	resources map[string]Resource
	version   string // SotW: last accepted version
	names     map[string]struct{}
	nonce     string
}

// Open opens a stream that lasts until ctx is done or Close is called.
func Open(ctx context.Context, cc grpc.ClientConnInterface, opts Options) (*Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	s := &Stream{opts: opts, responses: make(chan Response), cancel: cancel}
	for t := range s.types {
		s.types[t].names, s.types[t].resources = map[string]struct{}{}, map[string]Resource{}
	}
	for t := range opts.Memory.Resources {
		maps.Copy(s.types[t].resources, opts.Memory.Resources[t])
		s.types[t].version = opts.Memory.Versions[t]
	}
	if s.opts.Node == nil {
		s.opts.Node = &corev3.Node{}
	}
	var err error
	if c := discovery.NewAggregatedDiscoveryServiceClient(cc); opts.Delta {
		s.delta, err = c.DeltaAggregatedResources(ctx)
	} else {
		s.sotw, err = c.StreamAggregatedResources(ctx)
	}
	if err != nil {
		cancel()
		return nil, err
	}
	go s.receive(ctx)
	return s, nil
}

// Close ends the stream and discards any unread responses.
func (s *Stream) Close() {
	s.cancel()
	for range s.Responses() {
	}
}

// Responses returns a channel that delivers each response after the client has replied to it. The channel is
// unbuffered, so the stream blocks until it is read. It is closed when the stream ends.
func (s *Stream) Responses() <-chan Response { return s.responses }

// Next returns the next response, or the error that ended the stream.
func (s *Stream) Next(ctx context.Context) (Response, error) {
	select {
	case r, ok := <-s.Responses():
		if !ok {
			return Response{}, s.Err()
		}
		return r, nil
	case <-ctx.Done():
		return Response{}, ctx.Err()
	}
}

// Err returns the error that ended the stream, or nil while the stream is open.
func (s *Stream) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Memory returns the client's current resources and versions.
func (s *Stream) Memory() Memory {
	s.order.Lock()
	defer s.order.Unlock()
	var m Memory
	for t := range m.Resources {
		m.Resources[t] = s.Resources(xds.Type(t))
		m.Versions[t] = s.types[t].version // changes only under order
	}
	return m
}

// Resources returns the client's current resources of a type, by name.
func (s *Stream) Resources(t xds.Type) map[string]Resource {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.types[t].resources)
}

// Subscribe subscribes to the names in a single request. "*", or a first request without names, subscribes to all
// resources.
func (s *Stream) Subscribe(t xds.Type, names ...string) error {
	return s.ChangeSubscription(t, names, nil)
}

// ChangeSubscription adds and removes names in a single request.
func (s *Stream) ChangeSubscription(t xds.Type, add, remove []string) error {
	s.order.Lock()
	defer s.order.Unlock()
	initialVersions := s.changeNames(t, add, remove)
	if s.delta == nil {
		return s.Ack(t, "") // a SotW request always has all names
	}
	return s.Send(t, &discovery.DeltaDiscoveryRequest{
		ResourceNamesSubscribe:   add,
		ResourceNamesUnsubscribe: remove,
		InitialResourceVersions:  initialVersions,
	})
}

// changeNames updates the subscribed names. Before the type's first request, it returns the resources' versions.
func (s *Stream) changeNames(t xds.Type, add, remove []string) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	ts := &s.types[t]
	for _, n := range add {
		ts.names[n] = struct{}{}
	}
	for _, n := range remove {
		delete(ts.names, n)
		delete(ts.resources, n)
	}
	if ts.requested {
		return nil
	}
	versions := map[string]string{}
	for name, r := range ts.resources {
		versions[name] = r.Version
	}
	return versions
}

// Ack replies to the last response of a type. It sends an ACK if nack is empty, and a NACK otherwise. The stream calls
// it for each response, unless the [Reply] is silent.
func (s *Stream) Ack(t xds.Type, nack string) error {
	var detail *rpcstatus.Status
	if nack != "" {
		detail = &rpcstatus.Status{Code: int32(codes.InvalidArgument), Message: nack}
	}
	if s.delta != nil {
		s.mu.Lock()
		nonce := s.types[t].nonce
		s.mu.Unlock()
		return s.Send(t, &discovery.DeltaDiscoveryRequest{ResponseNonce: nonce, ErrorDetail: detail})
	}
	s.mu.Lock()
	req := &discovery.DiscoveryRequest{
		VersionInfo:   s.types[t].version,
		ResponseNonce: s.types[t].nonce,
		ResourceNames: slices.Sorted(maps.Keys(s.types[t].names)),
		ErrorDetail:   detail,
	}
	s.mu.Unlock()
	return s.SendSotW(t, req)
}

// firstNode returns the node for the first request, then nil.
func (s *Stream) firstNode() *corev3.Node {
	if s.nodeSent {
		return nil
	}
	s.nodeSent = true
	return s.opts.Node
}

// Send sends a delta request. It sets only the type and node.
func (s *Stream) Send(t xds.Type, req *discovery.DeltaDiscoveryRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	req.TypeUrl, req.Node = t.URL(), s.firstNode()
	s.types[t].requested = true
	return s.delta.Send(req)
}

// SendSotW sends a SotW request. It sets only the type and node.
func (s *Stream) SendSotW(t xds.Type, req *discovery.DiscoveryRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	req.TypeUrl, req.Node = t.URL(), s.firstNode()
	s.types[t].requested = true
	return s.sotw.Send(req)
}

func (s *Stream) receive(ctx context.Context) {
	defer close(s.responses)
	for {
		r, err := s.receiveResponse()
		if err == nil {
			s.handleResponse(r)
			select {
			case s.responses <- r:
				continue
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		s.mu.Lock()
		s.err = err
		s.mu.Unlock()
		s.cancel()
		return
	}
}

// handleResponse replies to a response, and stores its resources unless it is rejected.
func (s *Stream) handleResponse(r Response) {
	var reply Reply
	if s.opts.Reply != nil {
		reply = s.opts.Reply(r)
	}
	s.order.Lock()
	defer s.order.Unlock()
	s.store(r, reply.Nack == "")
	if !reply.Silent {
		// If the stream has ended, the next receive returns the reason.
		_ = s.Ack(r.Type, reply.Nack)
	}
}

func (s *Stream) store(r Response, isAccepted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ts := &s.types[r.Type]
	ts.nonce = r.Nonce
	if !isAccepted {
		return
	}
	ts.version = r.Version
	if s.delta == nil && r.Type.HasWildcard() {
		clear(ts.resources)
	}
	for _, res := range r.Resources {
		ts.resources[res.Name] = res
	}
	for _, name := range r.Removed {
		delete(ts.resources, name)
	}
}

func (s *Stream) receiveResponse() (Response, error) {
	if s.delta != nil {
		m, err := s.delta.Recv()
		if err != nil {
			return Response{}, err
		}
		r := Response{Version: m.GetSystemVersionInfo(), Nonce: m.GetNonce(), Removed: m.GetRemovedResources(), Identifier: m.GetControlPlane().GetIdentifier()}
		for _, res := range m.GetResources() {
			r.Resources = append(r.Resources, Resource{Name: res.GetName(), Version: res.GetVersion(), Body: res.GetResource()})
		}
		r.Type, err = typeOf(m.GetTypeUrl())
		return r, err
	}
	m, err := s.sotw.Recv()
	if err != nil {
		return Response{}, err
	}
	r := Response{Version: m.GetVersionInfo(), Nonce: m.GetNonce(), Identifier: m.GetControlPlane().GetIdentifier()}
	for _, body := range m.GetResources() {
		name, err := nameOf(body)
		if err != nil {
			return Response{}, err
		}
		r.Resources = append(r.Resources, Resource{Name: name, Version: r.Version, Body: body})
	}
	r.Type, err = typeOf(m.GetTypeUrl())
	return r, err
}

func typeOf(url string) (xds.Type, error) {
	t, ok := xds.TypeOf(url)
	if !ok {
		return 0, fmt.Errorf("unexpected response type %q", url)
	}
	return t, nil
}

// nameOf extracts a resource's name from its body, because SotW responses do not list names separately.
func nameOf(body *anypb.Any) (string, error) {
	m, err := anypb.UnmarshalNew(body, proto.UnmarshalOptions{DiscardUnknown: true})
	if err != nil {
		return "", fmt.Errorf("failed to parse resource: %w", err)
	}
	switch m := m.(type) {
	case *clusterv3.Cluster:
		return m.GetName(), nil
	case *endpointv3.ClusterLoadAssignment:
		return m.GetClusterName(), nil
	case *listenerv3.Listener:
		return m.GetName(), nil
	case *routev3.RouteConfiguration:
		return m.GetName(), nil
	case *runtimev3.Runtime:
		return m.GetName(), nil
	}
	return "", fmt.Errorf("unexpected resource type %q", body.GetTypeUrl())
}
