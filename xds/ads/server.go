package ads

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/limit"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// Server implements the aggregated discovery service, SotW and delta, on top of one resource table. See the package
// comment. All methods are safe for concurrent use.
type Server struct {
	discovery.UnimplementedAggregatedDiscoveryServiceServer

	// Set at creation, read-only.
	opts    Options
	log     *slog.Logger
	metrics *metrics

	// mu guards the table and the set of streams. It is acquired before stream.mu and is never held while sending or
	// receiving.
	mu      sync.RWMutex
	table   table.Table
	streams map[*stream]struct{}
	ready   bool
	stopped bool // reject new streams
	leasing bool // see RenewLeases
	sweepAt int  // number of unused names that triggers freeing their IDs

	leaseValues map[string]map[string]float64 // by pod; guarded by mu
	// unauthenticated has the last rejected attempt for each pod that a client named. It is guarded by mu.
	unauthenticated map[string]Client

	// loggedMu guards logged, the hashes of messages that were already logged.
	loggedMu sync.Mutex
	logged   map[[sha256.Size]byte]struct{}

	// Each of these has its own lock.
	usage      limit.Streams
	rejections rejectionHistory
	bodies     table.BodyCache
}

// New returns an empty server. It sends no responses until [Server.SetReady] is called.
func New(opts Options) *Server {
	for _, d := range []struct {
		option *time.Duration
		value  time.Duration
	}{{&opts.HoldLimit, DefaultHoldLimit}, {&opts.Grace, DefaultGrace}, {&opts.IdentityWait, DefaultIdentityWait}, {&opts.Trial, DefaultTrial}} {
		if *d.option <= 0 {
			*d.option = d.value
		}
	}
	if opts.View == nil {
		opts.View = func(ClientInfo) (View, error) { return View{Scopes: []xds.Scope{xds.Shared}}, nil }
	}
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		opts:    opts,
		log:     opts.Logger,
		table:   table.New(),
		streams: map[*stream]struct{}{},
		sweepAt: minSweep,
		logged:  map[[sha256.Size]byte]struct{}{},
	}
	s.metrics = newMetrics(opts.Registerer, s.countWithheld, s.countSlow)
	return s
}

// Publish applies an update and marks the changes for each affected stream. It does not encode, send or wait for
// clients. If an ID is both removed and set, the set wins. Setting a resource to its current version is a no-op.
func (s *Server) Publish(u xds.Update) {
	if u.Empty() {
		return
	}
	// Wake streams after releasing the lock. Otherwise they would wake only to block on it.
	for _, st := range s.applyUpdate(u) {
		st.chargeIfBlocked()
		st.wake()
	}
}

// applyUpdate updates the table and returns the streams that may have something to send.
func (s *Server) applyUpdate(u xds.Update) []*stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	marked := make([]*stream, 0, len(s.streams))
	changes := make([]table.Change, 0, len(u.Set)+len(u.Remove))
	for _, id := range u.Remove {
		if c, ok := s.table.Remove(id); ok {
			changes = append(changes, c)
		}
	}
	for _, r := range u.Set {
		if c, ok := s.table.Put(r); ok {
			changes = append(changes, c)
		}
	}
	for scope, c := range u.Evidence {
		s.table.SetCompleteness(scope, c)
	}
	for st := range s.streams {
		if st.markChanges(changes) || len(u.Evidence) > 0 {
			marked = append(marked, st)
		}
	}
	if s.table.NumUnused() >= s.sweepAt {
		s.freeIDsLocked()
	}
	return marked
}

// minSweep is the minimum number of unused names at which IDs are freed.
const minSweep = 256

// freeIDsLocked frees the IDs of names that have no resource and that no client holds. Streams that subscribe to such a
// name keep it as a string.
func (s *Server) freeIDsLocked() {
	var used table.IDSet
	for st := range s.streams {
		st.addUsedIDs(&used)
	}
	unused := s.table.Unused(used)
	for st := range s.streams {
		st.forgetIDs(unused)
	}
	s.table.Free(unused)
	s.sweepAt = max(minSweep, 2*s.table.NumUnused())
}

// Sweep frees the names and scopes that have neither resources nor clients.
func (s *Server) Sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var used table.IDSet
	for st := range s.streams {
		used.Unite(st.usedScopes)
	}
	s.table.FreeScopes(used)
	s.freeIDsLocked()
}

// SetReady makes the server start responding, including to requests that are already waiting. It is idempotent.
func (s *Server) SetReady() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ready {
		return
	}
	s.ready = true
	s.metrics.ready.Set(1)
	for st := range s.streams {
		st.wake()
	}
}

func (s *Server) isReady() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.ready
}

// heldError returns the status for a stream that has waited for a response longer than HoldLimit.
func (s *Server) heldError() error {
	if !s.isReady() {
		return status.Errorf(codes.Unavailable,
			"the agent is still starting: pods were not synced within %v; reconnect", s.opts.HoldLimit)
	}
	return status.Errorf(codes.Unavailable,
		"the agent is still starting: service discovery did not finish within %v, and a partial response could remove resources that this client uses; reconnect",
		s.opts.HoldLimit)
}

var errStopping = status.Error(codes.Unavailable, "the agent is shutting down or being replaced; reconnect")

// Shutdown rejects new streams and ends open streams with UNAVAILABLE. Each stream ends at a random time within spread,
// to stagger reconnects. Shutdown returns when all streams have ended, or with the error of ctx. The caller should then
// call Stop on the gRPC server, because GracefulStop would wait for streams that never end.
func (s *Server) Shutdown(ctx context.Context, spread time.Duration) error {
	return s.closeStreams(ctx, spread, true)
}

// CloseStreams ends open streams like Shutdown, but keeps accepting new ones. Clients reconnect to whichever agent now
// listens on the socket, which is this agent if its successor has died.
func (s *Server) CloseStreams(ctx context.Context, spread time.Duration) error {
	return s.closeStreams(ctx, spread, false)
}

func (s *Server) closeStreams(ctx context.Context, spread time.Duration, stop bool) error {
	s.mu.Lock()
	if !s.stopped {
		s.stopped = stop
		for st := range s.streams {
			time.AfterFunc(rand.N(max(spread, 1)), func() { st.end(errStopping) })
		}
	}
	open := slices.Collect(maps.Keys(s.streams))
	s.mu.Unlock()
	for _, st := range open {
		select {
		case <-st.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// addStream registers a stream. It returns false if the server is shutting down.
func (s *Server) addStream(st *stream) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return false
	}
	s.streams[st] = struct{}{}
	s.metrics.streams.WithLabelValues(st.api()).Inc()
	return true
}

func (s *Server) removeStream(st *stream) {
	st.mu.Lock()
	view := st.view
	st.ended = true
	st.mu.Unlock()
	s.mu.Lock()
	delete(s.streams, st)
	s.mu.Unlock()
	st.usage.Close()
	view.close()
	s.metrics.streams.WithLabelValues(st.api()).Dec()
	close(st.done)
}

// Refusal describes a response that a client rejected (a NACK).
type Refusal struct {
	Node *corev3.Node // the client's node
	Type xds.Type
	Nack
	// Accepted is the version that the client last accepted, on this or an earlier stream, if any.
	Accepted string
	// Withheld names the resources identified as the cause of the rejection. It excludes suspects.
	Withheld []string
	// Said is set if the client has already sent the same error for this type.
	Said bool
}

// reportRejection counts a NACK and logs each distinct message once. resources is the number of resources that were new
// in the response.
func (s *Server) reportRejection(r Refusal, resources int) {
	client := r.Node.GetId()
	s.metrics.nacks.WithLabelValues(r.Type.String()).Inc()
	s.metrics.rejected.WithLabelValues(r.Type.String()).Add(float64(resources))
	r.Said = !s.logOnce(r.Type.String()+"\x00"+client+"\x00"+r.Error, func() {
		s.log.Warn("client rejected an xDS response", "client", client, "type", r.Type.String(),
			"version", r.Version, "accepted", r.Accepted, "resources", resources, "error", r.Error)
	})
	if s.opts.Refused != nil {
		s.opts.Refused(r)
	}
}

// maxLogged is the maximum number of messages remembered for log deduplication.
const maxLogged = 1024

// logOnce calls log unless it has already done so for the same text, and reports whether it called log.
func (s *Server) logOnce(text string, log func()) bool {
	key := sha256.Sum256([]byte(text))
	s.loggedMu.Lock()
	_, known := s.logged[key]
	if len(s.logged) >= maxLogged {
		clear(s.logged)
	}
	s.logged[key] = struct{}{}
	s.loggedMu.Unlock()
	if !known {
		log()
	}
	return !known
}
