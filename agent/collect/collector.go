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
	// ErrStopped indicates that the collector has stopped.
	ErrStopped = errors.New("collector has stopped")
	// ErrNotAsked indicates that an owner has no pod eligible for a query, or that its pods changed during every
	// attempt.
	ErrNotAsked = errors.New("the revision has no pod eligible for discovery")
)

// Scope selects which pods may be queried.
type Scope string

// Scope values. The empty Scope means ScopeCluster.
const (
	ScopeNode    Scope = "node"    // only pods on this node
	ScopeCluster Scope = "cluster" // all pods, preferring this node
)

// Options configures a [Collector].
type Options struct {
	Directory *nodecache.Directory // required
	Scheduler *schedule.Scheduler  // required
	// Node is the name of this node.
	Node  string
	Scope Scope
	// Placement divides the owners among the cluster's agents. If nil, this agent collects every owner that has a pod
	// within Scope.
	Placement Placement
	// Budget limits each reflection session.
	Budget Budget
	// Past restores the result of [Collector.Past] from this node's previous collector.
	Past []nodecache.SavedCollects
	// Cost returns the round-trip time to a pod and whether the pod is reachable, as far as is known. Cheaper pods are
	// queried first. It is called with no lock held. If nil, all pods cost the same.
	Cost func(*nodecache.Pod) (takes time.Duration, reachable bool)
	// Dial opens connections to pods. If nil, plain TCP is used.
	Dial DialFunc
	// Logger receives only state changes. If nil, nothing is logged.
	Logger *slog.Logger
	// Metrics registers the collector's metrics. It may be nil.
	Metrics prometheus.Registerer
	// Witness records each collection. It may be nil.
	Witness DecisionLog
}

// DecisionLog records collections. Its methods must not block.
type DecisionLog interface {
	CollectBegun(o *nodecache.Owner)
	// CollectEnded receives the result, as labeled in the metric, and an optional detail.
	CollectEnded(o *nodecache.Owner, result, detail string)
}

// Report is the result of a collection. The zero value means that there is no result.
type Report struct {
	// Result is known, none, failed, stale, stale-target or abandoned, as in the metric
	// fingerpost_collects_total.
	Result string `json:"result"`
	// Pod is the namespace/name of the pod that responded, or empty if none did.
	Pod string `json:"pod"`
	// Detail explains why the collection failed or found no services.
	Detail string `json:"detail"`
}

// Collector discovers the gRPC services of the owners in a directory. Its methods are safe for concurrent use.
type Collector struct {
	// Set by New and read-only.
	dir       *nodecache.Directory
	scheduler *schedule.Scheduler
	node      string
	onlyNode  string    // restricts queries to one node; empty means all nodes
	placement Placement // if nil, this agent collects every owner
	cost      func(*nodecache.Pod) (time.Duration, bool)
	log       *slog.Logger
	metrics   *metrics
	decisions DecisionLog // may be nil
	// reflect queries one port, and calls opened when the TCP connection is open.
	reflect func(ctx context.Context, addr netip.AddrPort, opened func()) (Result, error)

	started     chan struct{} // closed when Run starts
	pastChanges atomic.Uint64 // counts changes to the result of Past

	// mu guards the fields below. Scheduler.mu may be acquired under mu; the directory's locks must not.
	mu          sync.Mutex
	ctx         context.Context // Run's context; nil until started is closed, then read-only
	jobs        map[nodecache.OwnerKey]*schedule.Job
	owners      map[nodecache.OwnerKey]*ownerState
	failed      map[nodecache.OwnerKey]*failures
	connections connectionLog
	silences    map[nodecache.OwnerKey]map[uint16]int // see recordSilence

	unimplemented *rate.Limiter // safe for concurrent use; see ReportUnimplemented
}

// New returns a collector, which is idle until Run.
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
		silences:    map[nodecache.OwnerKey]map[uint16]int{},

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

// Run collects until ctx is done. It then cancels all jobs and returns once the last connection is closed. Call it
// once, while the scheduler is running.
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

// stopJobs cancels queued jobs and waits for running jobs. Run's context is already done, so no new jobs are added.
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

// Want signals that a caller is waiting for the owner's services, which raises the priority of its collection. The
// placement is notified in case another agent collects the owner. Want does not block, and does not shorten the backoff
// after a failure.
func (c *Collector) Want(key nodecache.OwnerKey) {
	if c.placement != nil {
		c.placement.Want(key)
	}
	c.scheduleCollect(key, schedule.High)
}

// Consider schedules a collection for each owner that needs one. Call it when the owners' placement may have changed.
func (c *Collector) Consider(keys ...nodecache.OwnerKey) {
	for _, key := range keys {
		c.scheduleCollect(key, schedule.Normal)
	}
}

// Wait blocks until the owner's queued or running collection, if any, has finished. The result is in the directory.
// Wait returns [ErrStopped] or ctx.Err(). Canceling ctx does not cancel the collection.
func (c *Collector) Wait(ctx context.Context, key nodecache.OwnerKey) error {
	return c.awaitJob(ctx, key, schedule.Normal)
}

func (c *Collector) awaitJob(ctx context.Context, key nodecache.OwnerKey, p schedule.Priority) error {
	select {
	case <-c.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	c.scheduleCollect(key, p) // the subscription may not have delivered the owner yet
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

// FirstAttempts blocks until every owner currently in the directory has been collected, has failed its first
// collection, or has no eligible pod. For an owner that another agent collects, it waits until the result arrives or
// the request fails. It returns the same errors as Wait.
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
		// If the owner is recreated during its collection, the result is discarded and another collection follows.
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

// Recollect collects the owner immediately, regardless of cached results, placement and backoff. Only the connection
// limit still applies. It waits for the result, which is also stored in the directory. A failed collection is a result,
// not an error. Recollect returns [ErrNotAsked], [ErrStopped] or ctx.Err(). Canceling ctx does not cancel the
// collection.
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
	// The first job may have started before this call, and the next may yield no result because the pods changed.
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

// Place specifies which of an owner's pods this agent may query.
type Place uint8

const (
	// Elsewhere allows no pods, because another agent collects the owner. It is the zero value.
	Elsewhere Place = iota
	// OwnNode allows the pods on this node. This agent collects the owner.
	OwnNode
	// AnyNode allows all pods. It applies when no agent can collect the owner locally and a caller on this node is
	// waiting.
	AnyNode
)

// Placement divides the owners among the agents of the cluster. Place and Want must not
// block, and must not call the collector.
type Placement interface {
	// Place is called whenever the owner changes, and after [Collector.Consider].
	Place(o *nodecache.Owner) Place
	// Want signals that a caller is waiting for the owner's services.
	Want(key nodecache.OwnerKey)
	// Wait blocks until the services of an owner that another agent collects are known, or an attempt to fetch them has
	// failed. It returns only ctx.Err().
	Wait(ctx context.Context, key nodecache.OwnerKey) error
}
