package ads

import (
	"log/slog"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
)

// DefaultHoldLimit is how long a request waits while the server is not ready. It lies below
// the 15 s after which gRPC takes an unanswered resource as absent (gRFC A27).
const DefaultHoldLimit = 10 * time.Second

// DefaultGrace is how long the removal of a cluster waits for listeners and routes that may
// still refer to it.
const DefaultGrace = 5 * time.Second

// Options configure a [Server]. The zero Options work.
type Options struct {
	// View returns what a client may see. It is called once for each stream, at
	// its first request. An error ends the stream with INVALID_ARGUMENT and the
	// error's text. Nil means [xds.Shared] for all.
	View func(ClientInfo) (View, error)
	// Joined is called with the client of each new stream and the node that View got. It
	// is called without a lock. The client gets no answer before it returns. May be nil.
	Joined func(*corev3.Node, Caller)
	// Pod returns "namespace/name" of the pod of a node, "" if the pod is not known. It is
	// called without a lock. Nil: no pod is known.
	Pod func(*corev3.Node) string
	// Identifier is sent as control_plane.identifier in SotW responses; Envoy
	// shows it as a statistic. Empty: not sent.
	Identifier string
	// RequireIdentity refuses clients that are not authenticated (see [Credentials]):
	// with UNAVAILABLE if they may be soon, else with UNAUTHENTICATED. Without it such a
	// client gets the resources of the pod that its node.id names.
	RequireIdentity bool
	// IdentityWait bounds how long a client waits for its pod to be known, once the server
	// is ready. Zero means [DefaultIdentityWait].
	IdentityWait time.Duration
	// HoldLimit bounds how long a request waits for an answer while the server is not
	// ready or does not know all resources. Zero means [DefaultHoldLimit].
	HoldLimit time.Duration
	// Grace bounds how long the removal of clusters waits for a client to
	// accept listeners and routes without them. Zero means [DefaultGrace]. At
	// most a second of it is spent on requests that a client is expected to
	// send by itself.
	Grace time.Duration
	// Trial is how long the server waits until it sends resources again that a client may
	// have rejected, if nothing else changes. Zero means [DefaultTrial].
	Trial time.Duration
	// Refused is called for each response that a client rejected. It is called without a
	// lock and must not block. May be nil.
	Refused func(Refusal)
	// Logger may be nil.
	Logger *slog.Logger
	// Registerer registers the metrics; nil: they are not registered.
	Registerer prometheus.Registerer
}

// requestWait is how long the server waits for a request that an Envoy sends at once.
func (o *Options) requestWait() time.Duration { return min(o.Grace, time.Second) }
