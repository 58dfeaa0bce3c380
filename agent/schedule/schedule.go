package schedule

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// Group is a kind of job with its own concurrency limit.
type Group string

// The agent's groups. Jobs in any other group are subject only to the total limit.
const (
	Collect   Group = "collect"
	PeerFetch Group = "peer-fetch"
	Transcode Group = "transcode"
)

// Priority orders the waiting jobs of a group, highest first. Any value is allowed.
type Priority int

// The priorities. Normal is the zero value.
const (
	Background Priority = -1 // no caller depends on it
	Normal     Priority = 0
	High       Priority = 1 // a caller on this node is waiting for it
)

// Options configures a [Scheduler]. The zero value sets no concurrency limits.
type Options struct {
	Limits Limits
	// Queue is the maximum number of waiting jobs per group; 0 means 65,536. On overflow, the oldest job with the
	// lowest priority is dropped, first from a namespace that has most of the queue.
	Queue int
	// Metrics registers the scheduler's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Scheduler runs jobs. Its methods are safe for concurrent use, and only Run blocks.
type Scheduler struct {
	// Set at creation and read-only.
	ceiling  int
	queueMax int
	dropped  *prometheus.CounterVec

	running sync.WaitGroup // the goroutines of running jobs

	// mu guards the fields below and the marked fields of every Job.
	mu        sync.Mutex
	ctx       context.Context // passed to jobs; nil before Run
	stopped   bool
	groups    []*group // in the order of their first use
	turn      int      // index of the group whose turn is next
	active    int      // running jobs of all groups
	submitted uint64
}

type group struct {
	name   Group
	max    int // 0 means unlimited
	active int
	// activeIn counts the running jobs by namespace.
	activeIn map[string]int
	queue    queue
}

// hasRoomFor reports whether a namespace may run another job. It must leave a quarter of the limit to the others, because
// its pods decide how long their jobs take. The empty namespace has no such limit.
func (g *group) hasRoomFor(namespace string) bool {
	return g.max == 0 || namespace == "" || g.activeIn[namespace] < g.max-g.max/4
}

// count adds n to the running jobs of a namespace.
func (g *group) count(namespace string, n int) {
	if g.activeIn == nil {
		g.activeIn = map[string]int{}
	}
	g.active += n
	g.activeIn[namespace] += n
	if g.activeIn[namespace] == 0 {
		delete(g.activeIn, namespace)
	}
}

// Job is a handle to submitted work. Its methods are safe for concurrent use.
type Job struct {
	s         *Scheduler
	namespace string
	work      func(context.Context)
	done      chan struct{}
	err       error // read-only once done is closed

	// Guarded by Scheduler.mu.
	group    *group
	priority Priority
	order    uint64
	element  *list.Element // position in its queue; nil unless the job is waiting
}

// New returns a scheduler. No jobs start until [Scheduler.Run] is called.
func New(o Options) *Scheduler {
	s := &Scheduler{
		ceiling:  o.Limits.Total,
		queueMax: cmp.Or(o.Queue, 1<<16),
		groups: []*group{
			{name: Collect, max: o.Limits.Collect},
			{name: PeerFetch, max: o.Limits.PeerFetch},
			{name: Transcode, max: o.Limits.Transcode},
		},
		dropped: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_work_dropped_total",
			Help: "Number of background jobs dropped because their group's queue was full.",
		}, []string{"group"}),
	}
	if o.Metrics != nil {
		o.Metrics.MustRegister(s.dropped, gauges{s})
	}
	return s
}

// Run runs jobs until ctx is canceled. It then cancels running jobs, fails waiting jobs with [ErrStopped], and returns
// once all jobs have returned. It must be called only once.
func (s *Scheduler) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.mu.Lock()
	s.ctx = ctx
	s.dispatchLocked()
	s.mu.Unlock()

	<-ctx.Done()

	s.mu.Lock()
	s.stopped = true
	for _, g := range s.groups {
		for g.queue.size > 0 {
			g.queue.pop(func(string) bool { return true }).finish(ErrStopped)
		}
	}
	s.mu.Unlock()
	s.running.Wait()
}

// Submit queues work to run once in its own goroutine, with a context that is canceled when the scheduler stops. Submit
// never blocks. If the scheduler has already stopped, the job fails with [ErrStopped].
func (s *Scheduler) Submit(name Group, priority Priority, namespace string, work func(context.Context)) *Job {
	j := &Job{s: s, priority: priority, namespace: namespace, work: work, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		j.finish(ErrStopped)
		return j
	}
	j.group = s.groupLocked(name)
	s.submitted++
	j.order = s.submitted
	j.group.queue.push(j)
	s.dispatchLocked()
	if j.group.queue.size > s.queueMax {
		victim := j.group.queue.oldestOfLowest()
		j.group.queue.remove(victim)
		victim.finish(ErrOverflow)
		s.dropped.WithLabelValues(string(name)).Inc()
	}
	return j
}

func (s *Scheduler) groupLocked(name Group) *group {
	i := slices.IndexFunc(s.groups, func(g *group) bool { return g.name == name })
	if i < 0 {
		i = len(s.groups)
		s.groups = append(s.groups, &group{name: name})
	}
	return s.groups[i]
}

// dispatchLocked starts the jobs that may run.
func (s *Scheduler) dispatchLocked() {
	if s.ctx == nil || s.ctx.Err() != nil {
		return
	}
	for s.ceiling == 0 || s.active < s.ceiling {
		j := s.nextLocked()
		if j == nil {
			return
		}
		s.active++
		j.group.count(j.namespace, 1)
		s.running.Go(func() { s.run(s.ctx, j) })
	}
}

// nextLocked dequeues the next job, or returns nil if none may run.
func (s *Scheduler) nextLocked() *Job {
	for i := range s.groups {
		at := (s.turn + i) % len(s.groups)
		g := s.groups[at]
		if g.max > 0 && g.active >= g.max {
			continue
		}
		if j := g.queue.pop(g.hasRoomFor); j != nil {
			s.turn = (at + 1) % len(s.groups)
			return j
		}
	}
	return nil
}

func (s *Scheduler) run(ctx context.Context, j *Job) {
	// Deferred so that it also runs if the job calls runtime.Goexit.
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.active--
		j.group.count(j.namespace, -1)
		j.finish(nil)
		s.dispatchLocked()
	}()
	j.work(ctx)
}

// finish is called once for every job, after it has left the queue.
func (j *Job) finish(err error) {
	j.err = err
	j.work = nil
	close(j.done)
}

// Done returns a channel that is closed when the job has returned or will never run.
func (j *Job) Done() <-chan struct{} { return j.done }

// Err returns why the job did not run: [ErrStopped], [ErrOverflow] or [ErrCancelled]. It returns nil if the job ran or
// is not done yet.
func (j *Job) Err() error {
	select {
	case <-j.done:
		return j.err
	default:
		return nil
	}
}

// Raise moves a waiting job to the back of a higher priority. It never lowers the priority.
func (j *Job) Raise(p Priority) {
	j.s.mu.Lock()
	defer j.s.mu.Unlock()
	if j.element == nil || p <= j.priority {
		return
	}
	j.group.queue.remove(j)
	j.priority = p
	j.group.queue.push(j)
}

// Cancel removes a waiting job from the queue. It returns false if the job has already started or was dropped.
func (j *Job) Cancel() bool {
	j.s.mu.Lock()
	defer j.s.mu.Unlock()
	if j.element == nil {
		return false
	}
	j.group.queue.remove(j)
	j.finish(ErrCancelled)
	return true
}

// Stats is the load of one group.
type Stats struct {
	Group   Group
	Waiting int
	Running int
	Limit   int // 0 means unlimited
}

// Stats returns the load of every group.
func (s *Scheduler) Stats() []Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Stats, len(s.groups))
	for i, g := range s.groups {
		all[i] = Stats{Group: g.name, Waiting: g.queue.size, Running: g.active, Limit: g.max}
	}
	return all
}

// gauges collects Stats at every scrape.
type gauges struct{ s *Scheduler }

var (
	waitingDesc = prometheus.NewDesc("fingerpost_work_waiting", "Number of queued background jobs, by group.", []string{"group"}, nil)
	runningDesc = prometheus.NewDesc("fingerpost_work_running", "Number of running background jobs, by group.", []string{"group"}, nil)
)

func (gauges) Describe(ch chan<- *prometheus.Desc) { ch <- waitingDesc; ch <- runningDesc }

func (g gauges) Collect(ch chan<- prometheus.Metric) {
	for _, st := range g.s.Stats() {
		ch <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, float64(st.Waiting), string(st.Group))
		ch <- prometheus.MustNewConstMetric(runningDesc, prometheus.GaugeValue, float64(st.Running), string(st.Group))
	}
}

var (
	// ErrStopped indicates that the scheduler stopped before the job ran.
	ErrStopped = errors.New("scheduler has stopped")

	// ErrOverflow indicates that the queue was full, and the job was dropped; see [Options.Queue].
	ErrOverflow = errors.New("scheduler queue is full")

	// ErrCancelled indicates that Cancel removed the job from the queue.
	ErrCancelled = errors.New("job was cancelled before it ran")
)
