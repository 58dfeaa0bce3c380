package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/peer/internal/transport"
)

// Transport implements [Network] with gRPC over mTLS (TLS 1.3). Once the context of [Transport.Serve] is done, it makes
// no new connections. It is safe for concurrent use.
type Transport struct {
	trust   Trust                                                   // read-only; if nil, the members' keys are used
	observe func(from string, stream transport.ObserveStream) error // read-only; nil if not served
	members atomic.Pointer[memberSet]
	pool    transport.Pool

	watchPods  func(from string, stream peerv1.PodService_WatchPodsServer) error // read-only; nil if not served
	share      func(context.Context, string, *findingsv1.ShareRequest) error     // read-only; nil if not served
	isStarting atomic.Bool                                                       // between Introduce and Retain
}

// NewTransport returns a transport that authenticates with id. If trust is nil, it accepts the keys of the members last
// passed to Retain.
func NewTransport(id *Identity, trust Trust) *Transport {
	t := &Transport{trust: trust}
	t.members.Store(newMemberSet(nil))
	t.pool.Certificate, t.pool.NodeOf = id.Certificate, t.nodeOf
	return t
}

// nodeOf returns the node to which the key of a certificate belongs.
func (t *Transport) nodeOf(c *x509.Certificate) (string, error) {
	key, ok := c.PublicKey.(ed25519.PublicKey)
	if !ok {
		return "", fmt.Errorf("peer key is %T but must be Ed25519", c.PublicKey)
	}
	fingerprint := FingerprintOf(key)
	node, ok := t.NodeOf(fingerprint, c.Raw)
	if !ok {
		return "", fmt.Errorf("key %s does not belong to any agent", fingerprint)
	}
	return node, nil
}

// Retain implements [Network].
func (t *Transport) Retain(members []Member) {
	t.members.Store(newMemberSet(members))
	addresses := make(map[string]netip.AddrPort, len(members))
	for _, m := range members {
		addresses[m.Node] = m.Address
	}
	t.pool.Retain(addresses)
	t.isStarting.Store(false)
}

// Introduce sets the members before the agent's pods have synced. The exchange knows no owners at that point, so Fetch
// and Sync requests are rejected until Retain is called.
func (t *Transport) Introduce(members []Member) {
	t.isStarting.Store(true)
	t.members.Store(newMemberSet(members))
}

var errStarting = status.Error(codes.Unavailable, "this agent is starting")

// HandleWatchPods sets the handler for incoming WatchPods streams. Call it before Serve. The handler receives the
// caller's node, and returns a gRPC status.
func (t *Transport) HandleWatchPods(serve func(from string, stream peerv1.PodService_WatchPodsServer) error) {
	t.watchPods = serve
}

// WatchPods opens a pod stream from a node's agent. Canceling ctx closes the stream.
func (t *Transport) WatchPods(ctx context.Context, node string) (peerv1.PodService_WatchPodsClient, error) {
	m := t.members.Load().byNode[node]
	if m == nil {
		return nil, errors.New("the agent has not published its peer port yet")
	}
	return t.pool.WatchPods(ctx, node, m.Address)
}

// Fetch implements [Network].
func (t *Transport) Fetch(ctx context.Context, to Member, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	return t.pool.Fetch(ctx, to.Node, to.Address, req)
}

// Sync implements [Network].
func (t *Transport) Sync(ctx context.Context, to Member) (ClientStream, error) {
	return t.pool.Sync(ctx, to.Node, to.Address)
}

// Serve serves the exchange to peers until ctx is done, then closes the listener and all inbound and outbound
// connections. It returns only listener errors.
func (t *Transport) Serve(ctx context.Context, l net.Listener, x *Exchange) error {
	server := transport.Server{
		Fetch: func(ctx context.Context, from string, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
			if t.isStarting.Load() {
				return nil, errStarting
			}
			return x.ServeFetch(ctx, from, req)
		},
		Sync: func(from string, stream transport.Stream) error {
			if t.isStarting.Load() {
				return errStarting
			}
			return x.ServeSync(from, stream)
		},
		WatchPods: t.watchPods,
		Share:     t.share,
		Rejected:  x.Reject,
	}
	if t.observe != nil {
		server.Observe = func(from string, stream transport.ObserveStream) error {
			err := t.observe(from, stream)
			x.metrics.countServed("observe", err)
			return err
		}
	}
	return t.pool.Serve(ctx, l, server)
}

// Register registers the metrics of the transport.
func (t *Transport) Register(reg prometheus.Registerer) { t.pool.Register(reg) }
