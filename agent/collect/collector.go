package collect

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/agent/collect/internal/reflection"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/nodecache"
)

var (
	// ErrStopped indicates that the collector has stopped. Nothing will be collected.
	ErrStopped = errors.New("collector has stopped")
	// ErrNotAsked indicates that an owner has no pod that may be queried, or that its pods
	// changed during each attempt.
	ErrNotAsked = errors.New("the owner has no pod that may be asked")
)

// Scope says which pods may be queried.
type Scope string

// The scopes. The empty Scope is ScopeCluster.
const (
	ScopeNode    Scope = "node"    // the pods of this node
	ScopeCluster Scope = "cluster" // all pods, those of this node first
)

// Options configures a [Collector].
type Options struct {
	Directory *nodecache.Directory // required
	Scheduler *schedule.Scheduler  // required
	// Node is the name of this node.
	Node  string
	Scope Scope
	// Placement divides the owners among the agents of the cluster; nil: this agent
	// collects every owner that has a pod within Scope.
	Placement Placement
	// Budget limits the session with one port.
	Budget Budget
	// Past is the result of [Collector.Past] of the previous collector of this node.
	Past []nodecache.SavedCollects
	// Cost returns the round-trip time of a connection to the pod, and whether the pod is
	// reachable, as far as is known. Cheaper pods are queried first. No lock is held when
	// Cost is called; nil: all pods cost the same.
	Cost func(*nodecache.Pod) (takes time.Duration, reachable bool)
	// Dial opens the connections; nil is a plain TCP dial.
	Dial DialFunc
	// Logger gets changes of state only; nil is none.
	Logger *slog.Logger
	// Metrics registers the metrics; nil registers none.
	Metrics prometheus.Registerer
	// Witness records the collects; nil: none does.
	Witness DecisionLog
}

// DecisionLog records collects. Its methods must not block.
type DecisionLog interface {
	CollectBegun(o *nodecache.Owner)
	// CollectEnded gets the result as the metric names it, and a detail, which may be empty.
	CollectEnded(o *nodecache.Owner, result, detail string)
}

// Report is the result of a collect. The zero Report says nothing.
type Report struct {
	// Result is known, none, failed, stale, stale-target or abandoned, as in the metric
	// fingerpost_collects_total.
	Result string `json:"result"`
	// Pod is namespace/name of the pod that answered; empty if none did.
	Pod string `json:"pod"`
	// Detail says why the collect failed, or why there is no service.
	Detail string `json:"detail"`
}

// Collector collects what the owners of a directory serve. Its methods are safe for
// concurrent use.
type Collector struct {
	// Set by New and read-only.
	dir       *nodecache.Directory
	scheduler *schedule.Scheduler
	node      string
	onlyNode  string    // the one node whose pods may be queried; empty: all nodes
	placement Placement // nil: this agent collects every owner
	cost      func(*nodecache.Pod) (time.Duration, bool)
	log       *slog.Logger
	metrics   *metrics
	decisions DecisionLog // nil: none
	// reflect queries one port, and calls opened when the TCP connection is open.
	reflect func(ctx context.Context, addr netip.AddrPort, opened func()) (Result, error)

	started     chan struct{} // closed when Run begins
	pastChanges atomic.Uint64 // changes of what Past returns

	// mu guards the fields below. Scheduler.mu may be taken under mu, the directory's
	// locks must not.
	mu          sync.Mutex
	ctx         context.Context // of Run; nil before, read-only once started is closed
	jobs        map[nodecache.OwnerKey]*schedule.Job
	owners      map[nodecache.OwnerKey]*ownerState
	failed      map[nodecache.OwnerKey]*failures
	connections connectionLog

	unimplemented *rate.Limiter // safe for concurrent use; see ReportUnimplemented
}

// New returns a collector that does nothing before Run.
func New(o Options) *Collector {
	c := &Collector{
		dir:         o.Directory,
		scheduler:   o.Scheduler,
		node:        o.Node,
		placement:   o.Placement,
		cost:        o.Cost,
		log:         o.Logger,
		metrics:     newMetrics(o.Metrics),
		decisions:   o.Witness,
		started:     make(chan struct{}),
		jobs:        map[nodecache.OwnerKey]*schedule.Job{},
		owners:      map[nodecache.OwnerKey]*ownerState{},
		failed:      map[nodecache.OwnerKey]*failures{},
		connections: connectionLog{},

		unimplemented: rate.NewLimiter(rate.Every(unimplementedInterval), maxUnimplemented),
	}
	if c.cost == nil {
		c.cost = func(*nodecache.Pod) (time.Duration, bool) { return 0, true }
	}
	if o.Scope == ScopeNode {
		c.onlyNode = o.Node
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.restorePast(o.Past, time.Now())
	dial := o.Dial
	if dial == nil {
		dial = reflection.DialTCP
	}
	c.reflect = func(ctx context.Context, addr netip.AddrPort, opened func()) (Result, error) {
		return Reflect(ctx, addr, o.Budget, func(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			if err == nil {
				opened()
			}
			return conn, err
		})
	}
	return c
}

// cleanupInterval is how often the collector looks for dropped jobs and expired failures.
const cleanupInterval = time.Minute

// Run collects until ctx ends. Then it cancels the waiting jobs, ends the running ones, and
// returns when the last connection is closed. It is called once; the scheduler must run
// at the same time.
func (c *Collector) Run(ctx context.Context) {
	c.mu.Lock()
	c.ctx = ctx
	c.mu.Unlock()
	close(c.started)

	sub := c.dir.Subscribe()
	var changes sync.WaitGroup
	changes.Go(func() {
		for {
			keys, err := sub.Next(ctx)
			if err != nil {
				return
			}
			c.Consider(keys...)
		}
	})
	cleanup := time.NewTicker(cleanupInterval)
	defer cleanup.Stop()
	for ctx.Err() == nil {
		select {
		case <-cleanup.C:
			c.removeExpired(time.Now())
		case <-ctx.Done():
		}
	}
	sub.Close()
	changes.Wait()
	c.stopJobs()
}

// stopJobs cancels the waiting jobs and waits for the running ones. The context of Run has
// ended, so that no job is added.
func (c *Collector) stopJobs() {
	c.mu.Lock()
	jobs := c.jobs
	c.jobs = map[nodecache.OwnerKey]*schedule.Job{}
	for _, o := range c.owners {
		o.stopTimer()
	}
	c.mu.Unlock()
	for _, j := range jobs {
		j.Cancel()
	}
	for _, j := range jobs {
		<-j.Done()
	}
}

// Want says that a caller waits for the services of the owner: the owner is collected
// before those without a caller. If another agent collects the owner, the placement is
// told. Want does not block, and does not shorten the wait after a failure.
func (c *Collector) Want(key nodecache.OwnerKey) {
	if c.placement != nil {
		c.placement.Want(key)
	}
	c.scheduleCollect(key, schedule.High)
}

// Consider collects the owners if they need it now. It is called when the placement of
// the owners may have changed.
func (c *Collector) Consider(keys ...nodecache.OwnerKey) {
	for _, key := range keys {
		c.scheduleCollect(key, schedule.Normal)
	}
}

// Wait returns when the waiting or running collect of the owner has ended, and at once if
// there is none. The result is in the directory. The error is [ErrStopped], or that of
// ctx, whose end does not end the collect.
func (c *Collector) Wait(ctx context.Context, key nodecache.OwnerKey) error {
	return c.awaitJob(ctx, key, schedule.Normal)
}

func (c *Collector) awaitJob(ctx context.Context, key nodecache.OwnerKey, p schedule.Priority) error {
	select {
	case <-c.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	c.scheduleCollect(key, p) // the subscription may not have told of the owner yet
	c.mu.Lock()
	job := c.jobs[key]
	c.mu.Unlock()
	if job != nil {
		select {
		case <-job.Done():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if c.ctx.Err() != nil {
		return ErrStopped
	}
	return ctx.Err()
}

// FirstAttempts returns when the services of every owner that is in the directory now are
// known, or the first collect has failed, or no pod of the owner may be queried. If
// another agent collects the owner, its result has arrived or the request for it has failed.
// The errors are those of Wait.
func (c *Collector) FirstAttempts(ctx context.Context) error {
	sub := c.dir.Subscribe()
	keys := sub.Poll()
	sub.Close()
	node := c.onlyNode
	if c.placement != nil {
		node = ""
	}
	for _, key := range keys {
		if _, collectable := c.dir.IsCollectable(key, node); !collectable {
			continue
		}
		// If the owner is created again during its collect, there is no result and a
		// second collect follows.
		for range 3 {
			o := c.dir.Owner(key)
			if o == nil || o.Knowledge != nodecache.Unknown && o.Knowledge != nodecache.Collecting {
				break
			}
			var err error
			if len(c.eligiblePods(o, false)) > 0 {
				err = c.Wait(ctx, key)
			} else if c.placement != nil {
				err = c.placement.Wait(ctx, key)
			} else {
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// Recollect collects the owner at once, whatever is known of it, whichever agent collects
// it, and however long the wait after the last failure is. Only the limit of connections
// still applies. Recollect waits for the result, which is in the directory too. A collect that
// failed is a result. The errors are [ErrNotAsked], [ErrStopped] and that of ctx, whose
// end does not end the collect.
func (c *Collector) Recollect(ctx context.Context, key nodecache.OwnerKey) (Report, error) {
	select {
	case <-c.started:
	case <-ctx.Done():
		return Report{}, ctx.Err()
	}
	o := c.dir.Owner(key)
	if o == nil || len(c.collectablePods(o, c.onlyNode)) == 0 {
		return Report{}, ErrNotAsked
	}
	c.mu.Lock()
	state := c.ownerLocked(key)
	state.forced = true
	before := state.forcedDone
	c.mu.Unlock()
	// The first job may have begun before this call, and the next one may have no result,
	// since the pods changed.
	for range 4 {
		if err := c.awaitJob(ctx, key, schedule.High); err != nil {
			return Report{}, err
		}
		c.mu.Lock()
		state := c.owners[key] // nil if the owner is gone
		isDone := state != nil && state.forcedDone != before
		var report Report
		if isDone {
			report = state.report
		}
		c.mu.Unlock()
		if isDone {
			return report, nil
		}
	}
	return Report{}, ErrNotAsked
}
