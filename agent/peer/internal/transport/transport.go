// Package transport connects a cluster's agents using gRPC over mTLS (TLS 1.3).
//
//	client ── Fetch, Sync ──▶ conn ──── TLS ────▶ listener ──▶ peerService ──▶ Server
//	                           │                                   │
//	            does the certificate belong                  to which node does
//	            to the node that is called?                  the caller's certificate belong?
//
// [Pool.NodeOf] supplies the mapping from certificates to nodes.
package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

const (
	// KeepaliveTime and KeepaliveTimeout detect a half-open connection within a minute.
	KeepaliveTime    = 20 * time.Second
	KeepaliveTimeout = 10 * time.Second
	// minKeepaliveTime is the minimum interval between a client's keepalive pings.
	minKeepaliveTime = 10 * time.Second
	// idleTimeout is how long a connection without streams stays open.
	idleTimeout = time.Minute
	// maxConnectionAge closes the connections of clients that stop reading. It exceeds the lifetime of a Sync stream.
	maxConnectionAge = 20 * time.Minute

	// MaxMessage limits a response, in bytes.
	MaxMessage = 4 << 20
	maxRequest = 256 << 10

	// windowSize is the flow-control window, in bytes. It is static because gRPC's dynamic window costs a ping round
	// trip for each message on a quiet connection.
	windowSize = 1 << 20
)

var (
	// ErrUnknownKey indicates a peer whose key does not belong to its node.
	ErrUnknownKey = errors.New("peer key does not match the node's agent")
	// ErrTooMuch indicates a peer that sends more data than any agent could hold.
	ErrTooMuch = errors.New("peer sent too much data")
)

// Stream is the server's end of a Sync.
type Stream = grpc.BidiStreamingServer[peerv1.SyncRequest, peerv1.SyncResponse]

// Server holds the handlers for peer requests. from is the caller's node. Errors are gRPC statuses.
type Server struct {
	Fetch func(ctx context.Context, from string, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error)
	Sync  func(from string, stream Stream) error
	// Observe is nil if this agent does not serve it.
	Observe func(from string, stream ObserveStream) error
	// WatchPods is nil if this agent does not serve it.
	WatchPods func(from string, stream peerv1.PodService_WatchPodsServer) error
	// Share is nil if this agent does not serve it.
	Share func(ctx context.Context, from string, req *findingsv1.ShareRequest) error
	// Rejected is called with the reason for each caller that is rejected.
	Rejected func(reason string)
}

// Pool manages connections to and from other agents. Once Serve's context is done, it makes no new connections. The
// methods are safe for concurrent use.
type Pool struct {
	// Certificate returns the certificate of this agent. Read-only.
	Certificate func() *tls.Certificate
	// NodeOf returns the node to which a certificate belongs. Read-only.
	NodeOf func(*x509.Certificate) (string, error)
	// Dial opens connections. If nil, TCP is used. Read-only.
	Dial func(context.Context, string) (net.Conn, error)

	bytes   messageBytes
	closing sync.WaitGroup // connections that Reconnect is closing

	// mu guards the fields below.
	mu     sync.Mutex
	conns  map[string]*conn // by node
	closed bool             // Serve's context is done
}

type conn struct {
	*grpc.ClientConn
	address netip.AddrPort
}

// tlsConfig returns the configuration of a client or a server. Servers ignore
// InsecureSkipVerify, and clients ClientAuth. VerifyConnection verifies on both sides.
func (p *Pool) tlsConfig(verify func(*x509.Certificate) error) *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.Certificate(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.Certificate(), nil },
		ClientAuth:           tls.RequireAnyClientCert,
		InsecureSkipVerify:   true,
		VerifyConnection:     func(cs tls.ConnectionState) error { return verify(cs.PeerCertificates[0]) },
	}
}

// Retain closes all connections except those that match addresses, which is keyed by node.
func (p *Pool) Retain(addresses map[string]netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, c := range p.conns {
		if address, ok := addresses[node]; !ok || address != c.address {
			p.closeLocked(node)
		}
	}
}

// Reconnect drops the connection to a node's agent, if any. The next request opens a new one. Reconnect does not wait
// for the close, which takes seconds if the peer is unresponsive.
func (p *Pool) Reconnect(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conns[node]; c != nil && !p.closed {
		delete(p.conns, node)
		p.closing.Go(func() { _ = c.Close() })
	}
}

func (p *Pool) closeLocked(node string) {
	_ = p.conns[node].Close()
	delete(p.conns, node)
}

// connect returns the connection to the agent of a node.
func (p *Pool) connect(node string, address netip.AddrPort) (grpc.ClientConnInterface, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, net.ErrClosed
	}
	if c := p.conns[node]; c != nil {
		if c.address == address {
			return c, nil
		}
		p.closeLocked(node)
	}
	config := p.tlsConfig(func(c *x509.Certificate) error {
		if n, err := p.NodeOf(c); err != nil || n != node {
			return ErrUnknownKey
		}
		return nil
	})
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithNoProxy(),
		grpc.WithStatsHandler(&p.bytes),
		grpc.WithDisableServiceConfig(),
		grpc.WithStaticStreamWindowSize(windowSize),
		grpc.WithStaticConnWindowSize(windowSize),
		grpc.WithIdleTimeout(idleTimeout),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: KeepaliveTime, Timeout: KeepaliveTimeout}),
		// The exchange has its own backoff.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, MaxDelay: time.Second}, MinConnectTimeout: 5 * time.Second,
		}),
	}
	if p.Dial != nil {
		options = append(options, grpc.WithContextDialer(p.Dial))
	}
	c, err := grpc.NewClient("passthrough:///"+address.String(), options...)
	if err != nil {
		return nil, err
	}
	if p.conns == nil {
		p.conns = map[string]*conn{}
	}
	p.conns[node] = &conn{c, address}
	return c, nil
}

// Fetch sends a Fetch request to a node's agent.
func (p *Pool) Fetch(ctx context.Context, node string, address netip.AddrPort, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	c, err := p.connect(node, address)
	if err != nil {
		return nil, err
	}
	resp, err := peerv1.NewPeerServiceClient(c).Fetch(ctx, req)
	return resp, classifyError(err)
}

// ClientStream is the client's end of a Sync.
type ClientStream struct {
	grpc.BidiStreamingClient[peerv1.SyncRequest, peerv1.SyncResponse]
}

// Recv returns io.EOF after the server has ended the stream without an error.
func (s ClientStream) Recv() (*peerv1.SyncResponse, error) {
	resp, err := s.BidiStreamingClient.Recv()
	return resp, classifyError(err)
}

// Sync opens a Sync stream to a node's agent. Canceling ctx closes the stream.
func (p *Pool) Sync(ctx context.Context, node string, address netip.AddrPort) (ClientStream, error) {
	c, err := p.connect(node, address)
	if err != nil {
		return ClientStream{}, err
	}
	s, err := peerv1.NewPeerServiceClient(c).Sync(ctx)
	return ClientStream{s}, classifyError(err)
}

// ObserveStream is the server's end of an Observe.
type ObserveStream = grpc.BidiStreamingServer[peerv1.ObserveMessage, peerv1.ObserveMessage]

// Observe opens a heartbeat stream from a node's agent. Canceling ctx closes the stream.
func (p *Pool) Observe(ctx context.Context, node string, address netip.AddrPort) (grpc.BidiStreamingClient[peerv1.ObserveMessage, peerv1.ObserveMessage], error) {
	c, err := p.connect(node, address)
	if err != nil {
		return nil, err
	}
	s, err := peerv1.NewNodeServiceClient(c).Observe(ctx, grpc.MaxCallRecvMsgSize(maxRequest))
	return s, classifyError(err)
}

// WatchPods opens a pod stream from a node's agent. Canceling ctx closes the stream.
func (p *Pool) WatchPods(ctx context.Context, node string, address netip.AddrPort) (peerv1.PodService_WatchPodsClient, error) {
	c, err := p.connect(node, address)
	if err != nil {
		return nil, err
	}
	return peerv1.NewPodServiceClient(c).WatchPods(ctx)
}

// classifyError wraps an error with ErrTooMuch or ErrUnknownKey where applicable. gRPC has no codes for these, so only
// the text distinguishes them from a busy or unavailable peer.
func classifyError(err error) error {
	switch {
	case err == nil:
		return nil
	case status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), "larger than max"):
		return fmt.Errorf("%w: %w", ErrTooMuch, err)
	case strings.Contains(err.Error(), ErrUnknownKey.Error()):
		return fmt.Errorf("%w: %w", ErrUnknownKey, err)
	}
	return err
}

// The reasons for which Serve rejects callers.
const (
	UnknownKey         = "unknown-key"
	TooManyConnections = "too-many-connections"
)

// Serve serves peers until ctx is done, then closes the listener and all inbound and outbound connections. It returns
// only listener errors.
func (p *Pool) Serve(ctx context.Context, l net.Listener, server Server) error {
	config := p.tlsConfig(func(c *x509.Certificate) error {
		_, err := p.NodeOf(c)
		if err != nil {
			server.Rejected(UnknownKey)
		}
		return err
	})
	s := grpc.NewServer(
		grpc.Creds(authenticatingTLS{credentials.NewTLS(config)}),
		grpc.StatsHandler(&p.bytes),
		grpc.MaxRecvMsgSize(maxRequest),
		grpc.StaticStreamWindowSize(windowSize),
		grpc.StaticConnWindowSize(windowSize),
		grpc.MaxConcurrentStreams(32),
		grpc.ConnectionTimeout(5*time.Second),
		grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: KeepaliveTime, Timeout: KeepaliveTimeout, MaxConnectionIdle: 2 * idleTimeout,
			MaxConnectionAge: maxConnectionAge, MaxConnectionAgeGrace: time.Second,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minKeepaliveTime, PermitWithoutStream: true}),
	)
	service := &peerService{nodeOf: p.NodeOf, server: server}
	peerv1.RegisterPeerServiceServer(s, service)
	peerv1.RegisterNodeServiceServer(s, service)
	if server.WatchPods != nil {
		peerv1.RegisterPodServiceServer(s, service)
	}
	if server.Share != nil {
		findingsv1.RegisterFindingServiceServer(s, service)
	}
	stopped := context.AfterFunc(ctx, s.Stop)
	err := s.Serve(&limitedListener{Listener: l, addresses: map[netip.Addr]int{}, refused: func() { server.Rejected(TooManyConnections) }})
	if !stopped() {
		s.Stop() // waits for the Stop in progress
	}
	p.mu.Lock()
	p.closed = ctx.Err() != nil
	for node := range p.conns {
		p.closeLocked(node)
	}
	p.mu.Unlock()
	p.closing.Wait()
	if ctx.Err() != nil || errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// peerService authenticates the caller of each request.
type peerService struct {
	peerv1.UnsafePeerServiceServer
	peerv1.UnsafeNodeServiceServer
	peerv1.UnsafePodServiceServer
	findingsv1.UnsafeFindingServiceServer
	nodeOf func(*x509.Certificate) (string, error)
	server Server
}

// callerNode returns the node of the caller. The key is looked up for each request, since it
// may have been removed after the TLS handshake.
func (s *peerService) callerNode(ctx context.Context) (string, error) {
	p, _ := grpcpeer.FromContext(ctx)
	if p == nil {
		return "", status.Error(codes.Unauthenticated, "no certificate")
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return "", status.Error(codes.Unauthenticated, "no certificate")
	}
	node, err := s.nodeOf(info.State.PeerCertificates[0])
	if err != nil {
		s.server.Rejected(UnknownKey)
		return "", status.Error(codes.PermissionDenied, err.Error())
	}
	return node, nil
}

func (s *peerService) Fetch(ctx context.Context, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	from, err := s.callerNode(ctx)
	if err != nil {
		return nil, err
	}
	return s.server.Fetch(ctx, from, req)
}

func (s *peerService) Sync(stream Stream) error {
	from, err := s.callerNode(stream.Context())
	if err != nil {
		return err
	}
	return s.server.Sync(from, stream)
}

func (s *peerService) Observe(stream ObserveStream) error {
	from, err := s.callerNode(stream.Context())
	if err != nil {
		return err
	}
	if s.server.Observe == nil {
		return status.Error(codes.Unimplemented, "this agent does not serve heartbeats")
	}
	return s.server.Observe(from, stream)
}

func (s *peerService) WatchPods(stream peerv1.PodService_WatchPodsServer) error {
	from, err := s.callerNode(stream.Context())
	if err != nil {
		return err
	}
	return s.server.WatchPods(from, stream)
}

// messageBytes is a [stats.Handler] that counts message bytes, excluding TLS overhead.
type messageBytes struct{ sent, received atomic.Int64 }

func (*messageBytes) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*messageBytes) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*messageBytes) HandleConn(context.Context, stats.ConnStats)                       {}

func (b *messageBytes) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch s := s.(type) {
	case *stats.InPayload:
		b.received.Add(int64(s.WireLength))
	case *stats.OutPayload:
		b.sent.Add(int64(s.WireLength))
	}
}

// Register registers the metrics of the connections.
func (p *Pool) Register(reg prometheus.Registerer) {
	for direction, n := range map[string]*atomic.Int64{"sent": &p.bytes.sent, "received": &p.bytes.received} {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "fingerpost_peer_bytes_total", Help: "Message bytes exchanged with other agents, by direction.",
			ConstLabels: prometheus.Labels{"direction": direction},
		}, func() float64 { return float64(n.Load()) }))
	}
}

// Share sends findings to a node's agent.
func (p *Pool) Share(ctx context.Context, node string, address netip.AddrPort, req *findingsv1.ShareRequest) error {
	c, err := p.connect(node, address)
	if err != nil {
		return err
	}
	_, err = findingsv1.NewFindingServiceClient(c).Share(ctx, req)
	return err
}

func (s *peerService) Share(ctx context.Context, req *findingsv1.ShareRequest) (*findingsv1.ShareResponse, error) {
	from, err := s.callerNode(ctx)
	if err != nil {
		return nil, err
	}
	return &findingsv1.ShareResponse{}, s.server.Share(ctx, from, req)
}
