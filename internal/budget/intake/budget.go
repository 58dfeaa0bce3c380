// Package intake bounds the memory and CPU time that the clients of one namespace can take from the agent.
//
//	connection ─▶ conn: charges frames, trims headers ─▶ gRPC ─▶ serverStream: takes a turn, ─▶ handler: [Holding]
//	                                                             counts entries, decodes
//
// Everything that a client makes the agent hold is charged to the account of its tenant: connections, streams, headers,
// received and decoded messages, unsent responses, and what handlers keep. An account at its limit is refused more. If
// all accounts together reach the total, the largest one loses its oldest connection.
//
// Turns keep ordinary bursts below the limit, as when all sidecars of a namespace reconnect. They also limit how many
// requests of one tenant compete with other tenants for the agent's locks.
package intake

import (
	"cmp"
	"container/list"
	"log/slog"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// maxWorkRate limits a tenant's frames, in units per second. A frame is one unit, plus one per KiB, and
	// one per KiB of the decoded message.
	maxWorkRate = 100_000
	// workBurst is how far a tenant may be ahead of that rate.
	workBurst = 2 * time.Second
	// The units for a new stream and a new connection.
	streamWork, connectionWork = 25, 25

	// largeCharge is the size above which an unauthenticated client gets nothing at the expense of others. It exceeds the
	// first message of a new sidecar.
	largeCharge = 1 << 20

	// largeMessage is the decoded size above which a message does not count against the smaller charges of its tenant. It is
	// gone in a moment, so a sidecar's report must not cost a client its names or its connection.
	largeMessage = 128 << 10

	logInterval = 10 * time.Second
)

// Tenant is the owner of an account. The zero value stands for the clients of which nothing is known yet.
type Tenant struct {
	// Name is a namespace. For unauthenticated clients, it can be anything else that tells them apart.
	Name            string
	IsAuthenticated bool
}

// TenantOf returns the tenant of an authenticated pod ("namespace/name"), or if that is empty, of the claimed node ID.
func TenantOf(pod, nodeID string) Tenant {
	if namespace, _, _ := strings.Cut(pod, "/"); namespace != "" {
		return Tenant{Name: namespace, IsAuthenticated: true}
	}
	const maxNamespace = 63
	namespace, _, _ := strings.Cut(nodeID, "/")
	return Tenant{Name: strings.Clone(namespace[:min(len(namespace), maxNamespace)])}
}

// Budget has the accounts of all tenants. It is safe for concurrent use.
type Budget struct {
	log          *slog.Logger
	share, total int // in bytes
	// Loaded is set once the accounts together exceed half of a share, until they fall below a quarter.
	Loaded notify.Flag

	// mu guards the fields below, and the counts of all accounts, connections, streams and holdings.
	mu              sync.Mutex
	accounts        map[Tenant]*account
	used            int
	unauthenticated int                // the part of used
	passing         int                // the part of unauthenticated; see largeMessage
	writtenOff      int                // no longer in used, but held by the handlers of evicted connections
	streams         map[uint64]*stream // by number, until a handler has taken them
	lastNumber      uint64
	loggedAt        time.Time
	refused         map[refusal]time.Time // see limits.go
}

// NewBudget returns an empty budget. log may be nil.
func NewBudget(log *slog.Logger) *Budget {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	scale := budget.ProcessScale(1)
	return &Budget{
		refused:  map[refusal]time.Time{},
		log:      log,
		share:    scale.Of(budget.Clients),
		total:    scale.Of(budget.AllClients),
		accounts: map[Tenant]*account{},
		streams:  map[uint64]*stream{},
	}
}

// Used returns the bytes in all accounts.
func (b *Budget) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// account is the usage of one tenant.
type account struct {
	tenant              Tenant
	receiving, handling *semaphore.Weighted // see turn.go
	sent                notify.Signal       // unsent has fallen to [Budget.maxUnsent]

	used        int
	connections list.List            // of *connection, oldest first
	buffers     map[sharedBuffer]int // the number of references to each shared buffer of unsent responses
	unsent      int                  // the part of used
	passing     int                  // the part of used; see largeMessage
	busyUntil   time.Time            // when the work so far would have ended at maxWorkRate
}

func (b *Budget) accountLocked(t Tenant) *account {
	if b.accounts[t] == nil {
		b.accounts[t] = &account{
			tenant:    t,
			receiving: semaphore.NewWeighted(maxReceivingBytes),
			handling:  semaphore.NewWeighted(maxHandlingBytes),
			buffers:   map[sharedBuffer]int{},
		}
	}
	return b.accounts[t]
}

func (b *Budget) dropIfUnusedLocked(a *account) {
	if a.used == 0 && a.connections.Len() == 0 && b.accounts[a.tenant] == a {
		delete(b.accounts, a.tenant)
	}
}

func (b *Budget) addLocked(a *account, bytes int) {
	a.used += bytes
	b.used += bytes
	if !a.tenant.IsAuthenticated {
		b.unauthenticated += bytes
	}
	switch isLoaded := b.Loaded.IsSet(); {
	case !isLoaded && b.used > b.share/2:
		b.Loaded.Set(true)
	case isLoaded && b.used < b.share/4:
		b.Loaded.Set(false)
	}
}

// Level is how far a kind of bytes may fill a limit, in 32nds. What does the least harm when it is refused is refused
// first, so that established streams can still exchange messages.
type Level int

const (
	// NewNames is for the resources that a client requests for the first time.
	NewNames Level = 26
	// KnownNames is for those that it had on an earlier stream, or that another client already has.
	KnownNames Level = 27

	lasting     Level = 28 // new connections and streams
	established Level = 30 // what a stream needs in order to continue
	inFlight    Level = 32
)

// usable returns the part of a limit that bytes of the level may use.
func (l Level) usable(limit int) int { return int(int64(limit) * int64(l) / int64(inFlight)) }

// makeRoomLocked returns a gRPC status error unless the bytes fit into the account of c, if necessary at the expense of
// a larger account.
func (b *Budget) makeRoomLocked(c *connection, bytes int, l Level) error {
	makeRoom := b.makeUnauthenticatedRoomLocked
	if c.account.tenant.IsAuthenticated {
		makeRoom = b.makeNamespaceRoomLocked
	}
	if err := makeRoom(c, bytes, l); err != nil {
		b.noteRefusalLocked(budget.Clients, c.account.tenant)
		return err
	}
	for b.used+bytes > l.usable(b.total) {
		err := exhausted("all clients on this node", b.total)
		victim := b.victimLocked(c, bytes)
		b.noteRefusalLocked(budget.AllClients, cmp.Or(victim, c).account.tenant)
		if !b.evictLocked(victim, err) {
			return err
		}
	}
	return nil
}

func (b *Budget) makeNamespaceRoomLocked(c *connection, bytes int, l Level) error {
	if a := c.account; a.used+bytes-ignored(a.passing, bytes) > l.usable(b.share) {
		return exhausted("the clients of namespace "+a.tenant.Name, b.share)
	}
	for limit := b.unauthenticatedLimitLocked(); b.unauthenticated > limit; {
		if !b.evictLocked(b.largestLocked(false).oldest(), exhausted("unauthenticated clients", limit)) {
			break
		}
	}
	return nil
}

func (b *Budget) makeUnauthenticatedRoomLocked(c *connection, bytes int, l Level) error {
	limit := b.unauthenticatedLimitLocked()
	// Otherwise a client with two names could evict itself again and again, faster than its handlers return.
	if bytes > largeCharge && b.unauthenticated+b.writtenOff+bytes > limit {
		return exhausted("unauthenticated clients", limit)
	}
	for b.unauthenticated+bytes-ignored(b.passing, bytes) > l.usable(limit) {
		err := exhausted("unauthenticated clients", limit)
		if !b.evictLocked(b.unauthenticatedVictimLocked(c, bytes), err) {
			return err
		}
	}
	return nil
}

// ignored returns the bytes of large messages that do not count against a charge.
func ignored(passing, charge int) int {
	if charge > largeMessage {
		return 0
	}
	return passing
}

// unauthenticatedLimitLocked returns the limit for all unauthenticated clients together. It shrinks to a quarter of a
// share as authenticated clients grow, so that a namespace cannot double its share by not authenticating.
func (b *Budget) unauthenticatedLimitLocked() int {
	least, authenticated := b.share/4, b.used-b.unauthenticated
	return min(max(b.share+least-authenticated, least), b.share)
}

func exhausted(who string, limit int) error {
	return status.Errorf(codes.ResourceExhausted, "%s reached the limit of %d MiB for connections, streams, messages "+
		"and subscriptions (%s); use fewer of them, or raise the agent's memory limit",
		who, limit>>20, budget.ProblemCode)
}

// victimLocked returns the connection that gives way to c at the total, or nil if c belongs to the largest tenant. All
// unauthenticated clients count as one tenant here, because they can invent names.
func (b *Budget) victimLocked(c *connection, bytes int) *connection {
	own := b.unauthenticated
	if c.account.tenant.IsAuthenticated {
		own = c.account.used
	}
	largest := b.largestLocked(true)
	switch {
	case largest != nil && largest.used > max(own+bytes, b.unauthenticated):
		return largest.oldest()
	case !c.account.tenant.IsAuthenticated:
		return b.unauthenticatedVictimLocked(c, bytes)
	case b.unauthenticated > own+bytes:
		return b.largestLocked(false).oldest()
	}
	return nil
}

// unauthenticatedVictimLocked returns the unauthenticated connection that gives way to c, or nil.
func (b *Budget) unauthenticatedVictimLocked(c *connection, bytes int) *connection {
	if largest := b.largestLocked(false); largest != nil && largest.used > c.account.used+bytes {
		return largest.oldest()
	}
	// Without authentication, every client starts as the zero tenant. Idle connections must not lock out new ones.
	if oldest := c.account.oldest(); c.account.tenant == (Tenant{}) && oldest != c {
		return oldest
	}
	return nil
}

func (b *Budget) largestLocked(isAuthenticated bool) (largest *account) {
	for t, a := range b.accounts {
		if t.IsAuthenticated == isAuthenticated && (largest == nil || a.used > largest.used) {
			largest = a
		}
	}
	return largest
}

// oldest returns nil if the account has no connection.
func (a *account) oldest() *connection {
	if a.connections.Len() == 0 {
		return nil
	}
	return a.connections.Front().Value.(*connection)
}

// evictLocked closes a connection, and releases its bytes without waiting for its handlers. It returns false for nil.
func (b *Budget) evictLocked(c *connection, reason error) bool {
	if c == nil {
		return false
	}
	go c.disconnect(reason)
	for _, s := range c.streams {
		s.failure = reason
		if s.handler == handlerRunning {
			s.writtenOff = s.bytes
			b.writtenOff += s.bytes
		}
		s.releaseLocked()
	}
	c.closeLocked()
	return true
}

// logClosed logs that a connection was closed or refused, at most once per logInterval.
func (b *Budget) logClosed(t Tenant, reason error) {
	b.mu.Lock()
	isDue := time.Since(b.loggedAt) >= logInterval
	if isDue {
		b.loggedAt = time.Now()
	}
	b.mu.Unlock()
	if isDue {
		b.log.Warn("closed a client's connection", "namespace", t.Name, "authenticated", t.IsAuthenticated,
			"reason", status.Convert(reason).Message())
	}
}

// addWorkLocked counts units of work, and returns how long the tenant must pause for them.
func (a *account) addWorkLocked(units int) time.Duration {
	now := time.Now()
	if a.busyUntil.Before(now) {
		a.busyUntil = now
	}
	a.busyUntil = a.busyUntil.Add(time.Duration(units) * (time.Second / maxWorkRate))
	return a.busyUntil.Sub(now) - workBurst
}
