package ads

import (
	"log/slog"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
)

// DefaultHoldLimit is how long a request waits for the server to become ready. It is shorter than the 15s after which
// gRPC treats a resource as nonexistent (gRFC A27).
const DefaultHoldLimit = 10 * time.Second

// DefaultGrace is how long a cluster removal waits for updates to listeners and routes that may still refer to the
// cluster.
const DefaultGrace = 5 * time.Second

// Options configures a [Server]. The zero value is valid.
type Options struct {
	// View returns what a client may see. It is called once per stream, on the first request. An UNAVAILABLE or
	// RESOURCE_EXHAUSTED status ends the stream as is; any other error ends it with INVALID_ARGUMENT and the error's
	// text. If View is nil, all clients see [xds.Shared].
	View func(ClientInfo) (View, error)
	// Joined, if set, is called for each new stream with the node that was passed to View. No lock is held. The client
	// receives no response until Joined returns.
	Joined func(*corev3.Node, Caller)
	// Pod, if set, returns a node's pod as "namespace/name", or "" if unknown. No lock is held.
	Pod func(*corev3.Node) string
	// Identifier, if set, is sent as control_plane.identifier in SotW responses. Envoy exposes it as a statistic.
	Identifier string
	// RequireIdentity rejects unauthenticated clients (see [Credentials]): with UNAVAILABLE if their pod may become
	// known soon, otherwise with UNAUTHENTICATED. By default, such a client is served the resources of the pod named in
	// its node.id. A [Caller.Operator] always is, and so is a client that names its [Caller.ProcessOf].
	RequireIdentity bool
	// IdentityWait is how long a client waits for its pod to become known once the server is ready. Zero means
	// [DefaultIdentityWait].
	IdentityWait time.Duration
	// HoldLimit is how long a request waits while the server is not ready or its resources are incomplete. Zero means
	// [DefaultHoldLimit].
	HoldLimit time.Duration
	// Grace is how long a cluster removal waits for the client to accept listeners and routes that no longer use the
	// cluster. At most one second of it is spent waiting for requests that the client is expected to send. Zero means
	// [DefaultGrace].
	Grace time.Duration
	// Trial is the delay before suspects from a rejected response are resent, if nothing else changes. Zero means
	// [DefaultTrial].
	Trial time.Duration
	// Refused, if set, is called for each NACK. No lock is held. It must not block.
	Refused func(Refusal)
	// Logger may be nil.
	Logger *slog.Logger
	// Registerer, if set, registers the metrics.
	Registerer prometheus.Registerer
}

// requestWait is how long the server waits for a request that Envoy normally sends immediately.
func (o *Options) requestWait() time.Duration { return min(o.Grace, time.Second) }
