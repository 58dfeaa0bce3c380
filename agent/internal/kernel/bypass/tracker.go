package bypass

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// A connection is reset while it is quiet. For the first patientFor, it must have been silent for longSilence, which
	// makes it unlikely that a call starts just then. After that, shortSilence is enough if the reset is urgent or the
	// client pauses regularly. Otherwise, the silence must exceed longestStall, a little more than the period of a CPU
	// limit. After maxWait, an urgent reset cuts the calls in flight, and any other connection is reported as [Busy].
	longSilence  = 300 * time.Millisecond
	longestStall = 120 * time.Millisecond
	shortSilence = 10 * time.Millisecond
	patientFor   = 3 * time.Second
	maxWait      = 10 * time.Second

	// forgetAfter is the silence after which a connection counts as closed if its socket cannot be found.
	forgetAfter = 20 * time.Second
	// rememberFor is how long after a reset a new bypassing connection counts as [Repeated].
	rememberFor = 5 * time.Minute
	// retryAfter is the time between attempts to reset a connection on which a reset had no effect.
	retryAfter = 15 * time.Second

	// leftAlone is the state of a connection on which calls do not keep starting. It is not reported.
	leftAlone Reason = ""
)

var errStillOpen = errors.New("the socket is still open")

// Connections has the methods of [Watcher].
type Connections interface {
	List() (map[uint64]Connection, error)
	Get(id uint64) (Connection, bool)
	Forget(id uint64)
}

// Sockets has the methods of [reset.Resetter].
type Sockets interface {
	Sockets([]reset.Connection) ([]reset.Socket, error)
	Listens(s reset.Socket, port uint16) bool
	Abort(reset.Socket) (closed bool, err error)
	AbortIfIdle(s reset.Socket, isIdle func() bool) (closed bool, err error)
}

// Flow identifies the connections from a pod's address to a dialed destination.
type Flow struct {
	From netip.Addr
	To   netip.AddrPort
	// PassedThrough is [Connection.PassedThrough]. A client whose direct connection was reset can still be slow to speak
	// on its next one, which is no repetition.
	PassedThrough bool
}

// Caller is the pod of a [Flow]. The zero value means that the flow's new connections would not be proxied.
type Caller struct {
	Pod *nodecache.Pod
	// Connected is when the sidecar connected to the agent. It is zero if the sidecar is absent or unresponsive.
	Connected time.Time
	// IsUrgent is set if the flow escapes a route or mTLS. Other flows only miss load balancing, and their connections are
	// reset only if calls keep starting.
	IsUrgent bool
	// IsDetected is set if nobody has asked to proxy the port. A connection is then reset only if all its calls are counted.
	IsDetected bool
}

// Bypass is a connection that bypasses its sidecar.
type Bypass struct {
	Flow
	Caller
	Reason Reason
	Since  time.Time // when the connection was found
}

// Tracker decides which connections to reset, and when. It is not safe for concurrent use.
type Tracker struct {
	log         *slog.Logger
	connections Connections
	sockets     Sockets // nil: connections are only reported

	tracked map[uint64]*tracked
	resets  map[Flow]*pastReset
}

type tracked struct {
	Bypass
	socket       reset.Socket
	pendingSince time.Time
	streak       callStreak
	pauses       pauseStreak
	failedAt     time.Time // of the last reset that had no effect
	mayRetry     bool      // that reset is due again
}

// pastReset is a flow's first reset since its sidecar connected.
type pastReset struct {
	connected   time.Time // see Caller
	at, expires time.Time
}

// NewTracker returns a tracker. If sockets is nil, it resets nothing.
func NewTracker(log *slog.Logger, connections Connections, sockets Sockets) *Tracker {
	return &Tracker{log: log, connections: connections, sockets: sockets, resets: map[Flow]*pastReset{}}
}

// Scan updates the bypassing connections.
func (t *Tracker) Scan(callerOf func(Flow) Caller) error {
	all, err := t.connections.List()
	if err != nil {
		return err
	}
	now := time.Now()
	// If the sidecar has restarted, or the destination was not proxied for a while, a new bypass is no repetition.
	maps.DeleteFunc(t.resets, func(f Flow, r *pastReset) bool {
		return now.After(r.expires) || !callerOf(f).Connected.Equal(r.connected)
	})
	sockets, err := t.findSockets(all)
	if err != nil {
		return err
	}
	before := t.tracked
	t.tracked = map[uint64]*tracked{}
	for id, c := range all {
		socket, found := sockets[c.Connection]
		if !found && now.Sub(c.Sent) > forgetAfter && now.Sub(c.Received) > forgetAfter {
			t.connections.Forget(id)
			continue
		}
		b := before[id]
		if b == nil {
			b = &tracked{Bypass: Bypass{Flow: Flow{From: c.Pod.Addr(), To: c.Dialed, PassedThrough: c.PassedThrough}, Since: now}}
		}
		if b.socket, b.Caller = socket, callerOf(b.Flow); b.Pod == nil {
			continue
		}
		keepsCalling := b.streak.observe(&c)
		isWorthReset := b.IsUrgent || keepsCalling
		b.mayRetry = false
		switch past := t.resets[b.Flow]; {
		case c.Unsupported:
			b.Reason = UnsupportedSocket
		case b.Connected.IsZero() || found && !t.sockets.Listens(socket, redirection.Port):
			b.Reason = SidecarUnavailable
			delete(t.resets, b.Flow)
		case c.PassedThrough && c.Remote.Addr().IsLoopback(): // no reset reaches a socket on loopback
			b.Reason = SlowClient
		case !found:
			b.Reason = CannotReset
		case !b.failedAt.IsZero():
			b.Reason = CannotReset
			b.mayRetry = isWorthReset && now.Sub(b.failedAt) > retryAfter
		case past != nil && c.Began.After(past.at):
			past.expires = now.Add(rememberFor)
			b.Reason = Repeated
			if c.PassedThrough {
				b.Reason = SlowClient
			}
		case !isWorthReset:
			b.Reason = leftAlone
			b.Since = now
		case !b.awaitsReset():
			b.Reason, b.pendingSince = Pending, now
		case !b.IsUrgent && now.Sub(b.pendingSince) > maxWait+patientFor:
			b.Reason = Busy
		}
		t.tracked[id] = b
	}
	return nil
}

func (t *Tracker) findSockets(all map[uint64]Connection) (map[reset.Connection]reset.Socket, error) {
	if t.sockets == nil {
		return nil, nil
	}
	var wanted []reset.Connection
	for _, c := range all {
		wanted = append(wanted, c.Connection)
	}
	sockets, err := t.sockets.Sockets(wanted)
	found := map[reset.Connection]reset.Socket{}
	for _, s := range sockets {
		found[s.Connection] = s
	}
	return found, err
}

// ResetQuiet resets the pending connections that are quiet, or urgent and overdue. It returns how many it reset,
// and how many are still [Pending]. A [Busy] connection counts only after a pause, because it can stay busy for hours.
func (t *Tracker) ResetQuiet() (closed, pending int) {
	for id, b := range t.tracked {
		if !b.awaitsReset() && !b.mayRetry {
			continue
		}
		c, open := t.connections.Get(id)
		if !open {
			delete(t.tracked, id)
			continue
		}
		b.pauses.observe(&c)
		switch {
		case !b.isDue(&c) && b.Reason == Busy && !b.pauses.expectsPause():
		case !b.isDue(&c):
			pending++
		case !t.sockets.Listens(b.socket, redirection.Port):
			b.Reason = SidecarUnavailable
		default:
			switch err := t.reset(id, b); {
			case err == nil:
				closed++
			case errors.Is(err, reset.ErrInUse):
				pending++
			}
		}
	}
	return closed, pending
}

func (b *tracked) awaitsReset() bool { return b.Reason == Pending || b.Reason == Busy }

func (b *tracked) isDue(c *Connection) bool {
	mayHaveOlderCalls := !c.CountedSince.IsZero()
	if !b.IsUrgent && c.hasLongResponse() || b.IsDetected && mayHaveOlderCalls {
		return false
	}
	silence := longSilence
	switch {
	case time.Since(b.pendingSince) < patientFor:
	case b.IsUrgent || b.pauses.isRegular():
		silence = shortSilence
	default:
		silence = longestStall
	}
	return c.isQuiet(silence) || b.isOverdue()
}

// isOverdue reports whether a reset may cut the calls in flight.
func (b *tracked) isOverdue() bool { return b.IsUrgent && time.Since(b.pendingSince) >= maxWait }

// abort resets a connection's socket, unless a call has started since it was found to be quiet.
func (t *Tracker) abort(id uint64, b *tracked) (closed bool, err error) {
	if b.isOverdue() {
		return t.sockets.Abort(b.socket)
	}
	return t.sockets.AbortIfIdle(b.socket, func() bool {
		c, open := t.connections.Get(id)
		return open && b.isDue(&c)
	})
}

// reset resets a connection, and records the result.
func (t *Tracker) reset(id uint64, b *tracked) error {
	now := time.Now()
	closed, err := t.abort(id, b)
	if errors.Is(err, reset.ErrInUse) {
		return err
	}
	if !closed {
		err = cmp.Or(err, errStillOpen)
		if b.failedAt.IsZero() {
			t.log.Warn("failed to reset a connection that bypasses the sidecar; will retry",
				"pod", b.Pod.String(), "to", b.To, "error", err)
		}
		b.Reason = CannotReset
		b.failedAt = now
		b.mayRetry = false
		b.pendingSince = now.Add(retryAfter)
		return err
	}
	t.connections.Forget(id)
	delete(t.tracked, id)
	if t.resets[b.Flow] == nil {
		t.resets[b.Flow] = &pastReset{connected: b.Connected, at: now, expires: now.Add(rememberFor)}
		t.log.Info("resetting connections that bypass the sidecar", "pod", b.Pod.String(), "to", b.To)
	}
	return nil
}

// Bypasses returns the connections that still bypass their sidecars, except those that are left alone, in no particular
// order.
func (t *Tracker) Bypasses() (all []Bypass) {
	for _, b := range t.tracked {
		if b.Reason != leftAlone {
			all = append(all, b.Bypass)
		}
	}
	return all
}
