package ads

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/limit"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

// wildcard is the name that subscribes to all resources of a type.
const wildcard = "*"

const (
	// maxResponse is the maximum response size in bytes. It does not apply to a single larger resource, or to SotW CDS
	// and LDS responses, which must be complete.
	maxResponse = 1 << 20
	// maxDeltaNames and maxSotWNames limit the names per request. The SotW limit is lower because a SotW request is
	// processed in one critical section.
	maxDeltaNames = 1 << 17
	maxSotWNames  = 1 << 15
	// namesPerLock is the number of names processed before the locks are released, so that a long request does not
	// delay Publish.
	namesPerLock = 4 << 10
)

// stream is the server side of one client's stream. The gRPC handler's goroutine sends, and a second goroutine
// receives.
type stream struct {
	// Set before the second goroutine starts, read-only.
	server    *Server
	ctx       context.Context // the gRPC call's context
	delta     bool
	only      xds.Type // the type of a per-type stream, or aggregated
	connected time.Time
	end       context.CancelCauseFunc // ends the stream with a status, or cleanly with io.EOF
	usage     *limit.Stream
	holding   *intake.Holding // see kept.go; nil if the server has no budget
	notify    chan struct{}   // capacity 1
	done      chan struct{}   // closed when the handler returns

	usedScopes table.IDSet // all scopes that the stream has had; guarded by Server.mu

	// Both goroutines can ask for the current scopes. Each question gets a number, and only the latest answer counts.
	scopesAsked   atomic.Uint64
	scopesApplied uint64 // guarded by mu

	// mu guards all fields below. It is acquired after Server.mu.
	mu     sync.Mutex
	node   *corev3.Node // nil before the first request; its id is the authenticated pod, if any
	nodeID string       // node.id as the client sent it
	caller Caller
	key    string       // the client's key in the rejection history
	view   View         // Wanted is cleared after it is called; other fields are set once
	scopes table.Scopes // the view's scopes
	ended  bool
	nonce  uint64 // nonce of the last response
	types  [served.Types]typeState
	lease  lease
	module moduleState

	initialClusters  []InitialCluster
	firstRequest     time.Time   // first request for a supported type
	sendSince        time.Time   // start of the send in progress, or zero
	reconnected      bool        // delta: the client holds resources from an earlier stream
	removalDueSince  time.Time   // since when a cluster removal has been pending, or zero
	awaitedCLAs      table.IDSet // sent clusters whose CLA the client has not requested yet
	awaitedCLAsUntil time.Time   // when listeners and routes stop waiting for awaitedCLAs
	awaitedCLAsLimit time.Time   // upper bound for awaitedCLAsUntil, even if more clusters are sent
	toPad            table.IDSet // replaced clusters whose next CLA needs [padding]

	missingNames, missingBytes int // as of the last count; see kept.go
}

// typeState is a stream's state for one resource type. No ID is in both toSend and toRemove.
type typeState struct {
	requested bool // the client has sent a request
	applying  bool // a request is being applied
	wildcard  bool // the client subscribes to all resources

	subscribed table.IDSet // subscribed by name
	toSend     table.IDSet
	toRemove   table.IDSet // held by the client, but no longer in the table
	held       table.IDSet // sent on this stream or held from an earlier one
	sent       table.IDSet // sent on this stream; clusters only
	acked      ackHistory

	missing     map[string]struct{} // subscribed names without an ID
	notFound    map[string]struct{} // delta: names to report as removed
	unconfirmed map[string]string   // delta: versions held from an earlier stream but missing from the table, by name
	// clientVersions (delta) holds the versions from an earlier stream for resources in toSend, and for kept listeners.
	clientVersions map[uint32]string
	// acceptedVersions (delta) holds the last accepted versions of resources that have since changed. It is only used
	// for display.
	acceptedVersions map[uint32]string
	responseDue      bool // a response must be sent even if it is empty
	peakEntries      int  // of the maps by ID; see kept.go

	named         bool                    // SotW: a request contained a name
	resumeVersion string                  // SotW: the version sent in a first wildcard request
	waitingSince  time.Time               // SotW: when the type started waiting for completeness, or zero
	retained      map[uint32]*table.Entry // SotW: removed clusters that stay in responses until their removal is due

	inFlight     bool        // the last response is not acknowledged
	sentAt       time.Time   // when the last response was sent
	nonce        string      // nonce of the last response
	carried      table.IDSet // resources that were new in the last response
	sentVersion  string
	ackedVersion string
	nack         *Nack

	rejected        table.IDSet             // rejected in some version, and not accepted since
	withheld        table.IDSet             // subset of rejected that is held back; disjoint from toSend
	quarantine      *quarantine             // nil before the first rejection
	resumed         bool                    // SotW: the client holds resources from an earlier stream
	previous        map[uint32]*table.Entry // SotW CDS and LDS: accepted versions of resources that have since changed
	lastSent        map[uint32]*table.Entry // SotW EDS: see [stream.withOverlap]
	memo            memo                    // SotW CDS and EDS: see memo.go
	inFlightEntries []sentEntry             // SotW CDS and LDS: new entries in the in-flight response

	searches       []*routeSearch // RDS: rejected tables, oldest first
	searchInFlight *routeSearch   // RDS: the source of the in-flight response, or nil
}

func newStream(ctx context.Context, s *Server, delta bool, only xds.Type) *stream {
	return &stream{
		server: s, ctx: ctx, delta: delta, only: only, connected: time.Now(), holding: intake.NewHolding(ctx),
		notify: make(chan struct{}, 1), done: make(chan struct{}),
	}
}

// api returns the value of the "api" metric label.
func (st *stream) api() string {
	if st.delta {
		return "delta"
	}
	return "sotw"
}

// closeConnection closes the stream's connection, which also interrupts a blocked send. It returns false if the
// connection is unknown or already closed.
func (st *stream) closeConnection() bool {
	c := connectionOf(st.ctx)
	if c == nil || c.conn.Close() != nil {
		return false
	}
	st.server.metrics.disconnected.Inc()
	return true
}

// wake signals the sending goroutine to check for responses. It never blocks.
func (st *stream) wake() { notify.Wake(st.notify) }

// run serves the stream until it ends.
func (st *stream) run(g grpc.ServerStream) error {
	running, end := context.WithCancelCause(st.ctx)
	defer end(nil)
	st.end = end
	if !st.server.addStream(st) {
		return errStopping
	}
	defer st.server.removeStream(st)
	st.usage = st.server.usage.Open(st.closeConnection)
	// This goroutine exits after the handler returns, because receive then fails.
	go func() {
		for {
			if err := st.receive(g); err != nil {
				end(err)
				return
			}
		}
	}()
	// Cancellation and the timer both signal through notify, because each extra select case adds cost to every update.
	defer context.AfterFunc(running, st.wake)()
	timer := time.AfterFunc(time.Hour, st.wake)
	defer timer.Stop()
	var identify <-chan time.Time // nil unless authentication is pending
	for {
		ended := context.Cause(running)
		if ended != nil && !errors.Is(ended, io.EOF) {
			if err := st.ctx.Err(); errors.Is(ended, err) {
				return status.FromContextError(err).Err()
			}
			return ended
		}
		st.subscribeInitialClusters()
		intake.WaitToSend(running)
		responses, deadline, recheck := st.nextResponses()
		if err := st.chargeKept(); err != nil {
			return err
		}
		// A client that has half-closed the stream still gets the response to its last request.
		if err := st.send(g, responses); err != nil || ended != nil {
			return err
		}
		timer.Stop()
		if !deadline.IsZero() && time.Until(deadline) <= 0 {
			st.server.metrics.held.Inc()
			return st.server.heldError()
		}
		if next := earliest(deadline, recheck); !next.IsZero() {
			timer.Reset(time.Until(next))
		}
		if identify == nil && st.isPodPending() {
			identify = time.Tick(identityRetryInterval)
		}
		select {
		case <-st.notify:
		case <-st.viewChanged():
			if err := st.setCurrentScopes(); err != nil {
				return err
			}
		case <-identify:
			// The view is chosen when a stream starts, so the client must reconnect to use its identity.
			if CallerOf(st.ctx).Pod != "" {
				return errPodKnown
			}
		}
	}
}

func checkNumNames(t xds.Type, n, limit int) error {
	if n <= limit {
		return nil
	}
	return status.Errorf(codes.ResourceExhausted,
		"too many resource names in %s request: %d, maximum is %d", t, n, limit)
}

// yieldLocks briefly releases both locks after every namesPerLock names. i is the index of the name just processed.
func (st *stream) yieldLocks(i int) {
	if i%namesPerLock == namesPerLock-1 {
		st.mu.Unlock()
		st.server.mu.RUnlock()
		st.server.mu.RLock()
		st.mu.Lock()
	}
}

// handleReply treats a request as the ACK or NACK of the in-flight response if the nonces match. Both locks must be
// held. The returned function, if not nil, must be called after they are released.
func (st *stream) handleReply(t xds.Type, nonce string, detail *rpcstatus.Status) func() {
	ts := &st.types[t]
	if !ts.inFlight || nonce != ts.nonce {
		return nil
	}
	ts.inFlight = false
	if t == xds.Cluster {
		st.awaitedCLAsUntil = earliest(st.awaitedCLAsUntil, time.Now().Add(st.server.opts.requestWait()))
	}
	text := format.Truncate(detail.GetMessage(), maxErrorText)
	search := ts.searchInFlight
	ts.searchInFlight = nil
	if search != nil {
		if !search.IsDone() {
			search.Record(text)
			return nil
		}
		ts.endSearch(search.id)
	}
	if detail == nil {
		st.handleAck(t)
		return st.reportPartialTable(search)
	}
	r := Refusal{Node: st.node, Type: t, Accepted: ts.ackedVersion}
	resources := ts.carried.Count()
	maySearch := t == xds.Route && search == nil
	if !maySearch || !st.startSearches(text) {
		r.Withheld = st.handleNack(t, text)
	}
	r.Nack = *ts.nack
	return func() { st.server.reportRejection(r, resources) }
}

// markChanges updates toSend and toRemove after table changes, and reports whether the sending goroutine must be woken.
// Server.mu must be held for writing.
func (st *stream) markChanges(changes []table.Change) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	wake := false
	for i := range changes {
		if st.types[changes[i].Type].requested && st.markChange(&changes[i]) {
			wake = true
		}
	}
	return wake
}

func (st *stream) markChange(c *table.Change) bool {
	tb, ts := &st.server.table, &st.types[c.Type]
	name := tb.Name(c.ID)
	if _, ok := ts.missing[name]; ok {
		delete(ts.missing, name)
		ts.subscribed.Set(c.ID)
	}
	rank := st.scopes.Rank(c.Scope)
	if rank < 0 {
		return false
	}
	named := ts.subscribed.Has(c.ID)
	if !named && (!ts.wildcard || tb.HidesFromWildcard(&st.scopes, c.Type, c.Scope)) {
		return false
	}
	if e := tb.Resolve(c.Type, c.ID, &st.scopes, named); e != nil {
		if st.scopes.Rank(e.Scope) < rank {
			return false // shadowed by a scope with higher precedence
		}
		if st.delta {
			ts.keepAcceptedVersion(c.ID, c.Old)
		} else if isFullSet(c.Type) {
			ts.keepPrevious(c.ID, c.Old)
		}
		if ts.withheld.Has(c.ID) {
			ts.stopWithholding(c.ID)
		}
		delete(ts.retained, c.ID)
		ts.toRemove.Clear(c.ID)
		delete(ts.notFound, name)
		if version, ok := ts.unconfirmed[name]; ok {
			delete(ts.unconfirmed, name)
			ts.held.Set(c.ID)
			ts.acked.ids.Set(c.ID)
			ts.setClientVersion(c.ID, version)
		}
		if version, ok := ts.clientVersions[c.ID]; ok && st.mayKeep(e.Resource, version) {
			ts.toSend.Clear(c.ID)
			return false
		}
		// During agent startup, a resource may change several times before it converges on the version that the client
		// already holds.
		if version, ok := ts.clientVersions[c.ID]; ok && version == e.Resource.Version && !st.isWarming(c.Type, c.ID) {
			delete(ts.clientVersions, c.ID)
			ts.toSend.Clear(c.ID)
			return false
		}
		ts.toSend.Set(c.ID)
		return true
	}
	ts.toSend.Clear(c.ID)
	if _, ok := ts.unconfirmed[name]; ok && c.Old != nil && st.scopes.IsFallback(c.Old) {
		ts.forget(c.ID) // the client keeps its earlier cluster until that is known not to exist
		return true
	}
	old := c.Old
	if ts.rejected.Has(c.ID) {
		old = ts.substitute(c.ID, old)
		ts.clearRejection(c.ID)
	}
	switch {
	case ts.held.Has(c.ID):
		ts.toRemove.Set(c.ID)
		if !st.delta && c.Type == xds.Cluster && old != nil && ts.retained[c.ID] == nil {
			put(&ts.retained, c.ID, old)
		}
		return true
	case named && st.delta:
		put(&ts.notFound, name, struct{}{})
		return true
	}
	return false
}

// put stores a value in a map that may be nil.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// addUsedIDs adds the IDs that later responses may contain.
func (st *stream) addUsedIDs(used *table.IDSet) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for t := range st.types {
		used.Unite(st.types[t].toSend)
		used.Unite(st.types[t].toRemove)
		used.Unite(st.types[t].held)
	}
}

// forgetIDs drops all state for IDs that are about to be reused. Subscriptions are kept by name. Server.mu must be held
// for writing.
func (st *stream) forgetIDs(ids table.IDSet) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for t := range st.types {
		ts := &st.types[t]
		for id := range ts.subscribed.All() {
			if ids.Has(id) {
				put(&ts.missing, st.server.table.Name(id), struct{}{})
			}
		}
		for _, set := range []table.IDSet{ts.subscribed, ts.sent, ts.acked.ids, ts.carried, ts.rejected, ts.withheld} {
			set.Subtract(ids)
		}
		ts.inFlightEntries = slices.DeleteFunc(ts.inFlightEntries, func(s sentEntry) bool { return ids.Has(s.id) })
		maps.DeleteFunc(ts.previous, func(id uint32, _ *table.Entry) bool { return ids.Has(id) })
		for _, versions := range []map[uint32]string{ts.clientVersions, ts.acceptedVersions} {
			maps.DeleteFunc(versions, func(id uint32, _ string) bool { return ids.Has(id) })
		}
	}
	st.awaitedCLAs.Subtract(ids)
	st.toPad.Subtract(ids)
}

// setClientVersion records the version that the client holds from an earlier stream.
func (ts *typeState) setClientVersion(id uint32, version string) {
	put(&ts.clientVersions, id, version)
	put(&ts.acceptedVersions, id, version)
}

// isBusy reports whether sending a response of this type is currently blocked.
func (ts *typeState) isBusy() bool {
	return !ts.requested || ts.inFlight || ts.applying || !ts.waitingSince.IsZero()
}

// isPending reports whether a delta response may be needed.
func (ts *typeState) isPending() bool {
	return ts.responseDue || !ts.toSend.IsEmpty() || !ts.toRemove.IsEmpty() || len(ts.notFound)+len(ts.unconfirmed) > 0
}

// forget drops all state for a resource that the client no longer holds.
func (ts *typeState) forget(id uint32) {
	for _, set := range []table.IDSet{ts.toSend, ts.toRemove, ts.held, ts.acked.ids} {
		set.Clear(id)
	}
	delete(ts.clientVersions, id)
	delete(ts.acceptedVersions, id)
	delete(ts.retained, id)
	delete(ts.previous, id)
	delete(ts.lastSent, id)
	ts.endSearch(id)
	if ts.rejected.Has(id) {
		ts.clearRejection(id)
	}
}

// subscribeWildcard queues all visible resources that the client does not hold. If resend is set, it also queues those
// that the client holds.
func (st *stream) subscribeWildcard(t xds.Type, resend bool) {
	ts, tb := &st.types[t], &st.server.table
	ts.wildcard, ts.responseDue = true, true
	if resend {
		ts.clientVersions = nil
	}
	for id := range tb.NumIDs() {
		if (resend || !ts.held.Has(id)) && tb.Resolve(t, id, &st.scopes, ts.subscribed.Has(id)) != nil {
			ts.toSend.Set(id)
		}
	}
}

// unsubscribeWildcard forgets the resources that the client has not subscribed to by name.
func (st *stream) unsubscribeWildcard(t xds.Type) {
	ts := &st.types[t]
	ts.wildcard, ts.responseDue = false, false
	ts.searches = slices.DeleteFunc(ts.searches, func(s *routeSearch) bool { return !ts.subscribed.Has(s.id) })
	for _, set := range []table.IDSet{ts.held, ts.acked.ids, ts.toSend, ts.toRemove, ts.rejected, ts.withheld} {
		set.Intersect(ts.subscribed)
	}
	for _, entries := range []map[uint32]*table.Entry{ts.retained, ts.previous} {
		maps.DeleteFunc(entries, func(id uint32, _ *table.Entry) bool { return !ts.subscribed.Has(id) })
	}
	maps.DeleteFunc(ts.acceptedVersions, func(id uint32, _ string) bool { return !ts.subscribed.Has(id) })
	maps.DeleteFunc(ts.unconfirmed, func(name, _ string) bool { return !st.subscribesTo(ts, name) })
}

// subscribesTo reports whether the client subscribes to the resource by name.
func (st *stream) subscribesTo(ts *typeState, name string) bool {
	if _, ok := ts.missing[name]; ok {
		return true
	}
	id, ok := st.server.table.ID(name)
	return ok && ts.subscribed.Has(id)
}
