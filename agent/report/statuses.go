package report

import (
	"context"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// statusDelay debounces status writes, because a Service is often created right after its route.
	statusDelay = time.Second
	// Rate limit for status requests, per second and burst. Each route takes two requests.
	statusRate, statusBurst = 10, 20
	// statusRetryDelay is the initial backoff after a failed write. It doubles up to the Lease duration.
	statusRetryDelay = time.Second
	// manyFailures is the number of consecutive failures, across routes, that suggests a common cause.
	manyFailures = 3
)

// StatusOptions configures [Statuses].
type StatusOptions struct {
	Directory *nodecache.Directory
	Routes    *gateway.Table // the table that feeds the directory
	// Current reports whether the directory's Services and routes are up to date. No status is written while they are
	// not.
	Current func() bool
	Writer  *Writer               // provides leader election
	Metrics prometheus.Registerer // optional
}

// Statuses writes the result of [ParentStatuses] to each route's status.parents while this agent is the leader. It
// reads a route from the API server only if the watched status differs. Its only state is the queue of routes to
// reconcile.
type Statuses struct {
	o      StatusOptions
	api    rest.Interface // rate-limited to statusRate
	writes *prometheus.CounterVec
	wake   chan struct{} // capacity 1; signals additions to changedRoutes
	// requests counts the routes that were read for a write in this turn, by namespace. Run owns it.
	requests map[string]int

	// mu guards the field below. It is acquired under Table.mu.
	mu            sync.Mutex
	changedRoutes map[string]struct{} // route UIDs; nil unless this agent is the leader
}

// NewStatuses returns a status writer, which is idle until [Statuses.Run]. Call it before the table receives its first
// object.
func NewStatuses(config *rest.Config, o StatusOptions) (*Statuses, error) {
	config = rest.CopyConfig(config)
	config.QPS, config.Burst = statusRate, statusBurst
	config.ContentType, config.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON
	version := schema.GroupVersion{Group: gateway.Group, Version: gateway.Versions[0]}
	api, err := kubeclient.NewREST(config, nil, version, kubeclient.Codecs())
	if err != nil {
		return nil, err
	}
	s := &Statuses{
		o: o, api: api, wake: make(chan struct{}, 1),
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_route_statuses_total",
			Help: "Route status updates attempted by this agent, by result: written, " +
				"conflict (concurrent update by another controller; retried) or failed.",
		}, []string{"result"}),
	}
	for _, result := range []string{"written", "conflict", "failed"} {
		s.writes.WithLabelValues(result)
	}
	if o.Metrics != nil {
		o.Metrics.MustRegister(s.writes)
	}
	o.Routes.OnStatus(s.routeChanged)
	return s, nil
}

// routeChanged is called under Table.mu.
func (s *Statuses) routeChanged(uid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changedRoutes == nil {
		return
	}
	s.changedRoutes[uid] = struct{}{}
	notify.Wake(s.wake)
}

// Run writes statuses until ctx is done. Call it once, after the directory has synced.
func (s *Statuses) Run(ctx context.Context) {
	for {
		select {
		case <-s.o.Writer.wonElection:
		case <-ctx.Done():
			return
		}
		if s.o.Writer.IsElected() {
			s.runElected(ctx)
		}
	}
}

// runElected writes statuses until this agent loses leadership.
func (s *Statuses) runElected(ctx context.Context) {
	s.mu.Lock()
	s.changedRoutes = map[string]struct{}{}
	s.mu.Unlock()
	sub := s.o.Directory.SubscribeServices()
	defer func() {
		sub.Close()
		s.mu.Lock()
		s.changedRoutes = nil
		s.mu.Unlock()
		s.o.Writer.setStatusError("")
	}()
	queue := statusQueue{at: map[string]time.Time{}, failed: map[string]int{}}
	for _, r := range s.o.Directory.Routes() {
		queue.at[r.UID] = time.Now()
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-sub.Changed():
		case <-s.wake:
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		queue.add(s.takeChanged(sub), time.Now().Add(statusDelay))
		if !s.o.Current() {
			queue.pausedUntil = time.Now().Add(statusDelay)
		}
		s.requests = map[string]int{}
		for uid := range queue.due(time.Now(), s.hasTurn) {
			if ctx.Err() != nil || !s.o.Writer.IsElected() {
				return
			}
			s.attempt(ctx, uid, &queue)
		}
		if !s.o.Writer.IsElected() {
			return
		}
		timer.Reset(queue.wait(time.Now(), s.o.Writer.o.Lease/6))
	}
}

// maxWritesPerTurn is how many statuses of one namespace are written before the other namespaces get their turn.
const maxWritesPerTurn = 8

// hasTurn reports whether a route's namespace may have another status written in this turn.
func (s *Statuses) hasTurn(uid string) bool {
	r := s.o.Directory.Route(uid)
	return r == nil || s.requests[r.Namespace] < maxWritesPerTurn
}

// takeChanged returns the UIDs of routes whose status may have changed.
func (s *Statuses) takeChanged(sub *nodecache.Subscription) map[string]struct{} {
	sub.Poll() // owners do not matter
	s.mu.Lock()
	uids := s.changedRoutes
	s.changedRoutes = map[string]struct{}{}
	s.mu.Unlock()
	for _, name := range sub.PollServices() {
		dir := s.o.Directory
		for _, r := range slices.Concat(dir.RoutesOf(name), dir.RefusedRoutesOf(name), dir.RoutesTo(name)) {
			uids[r.UID] = struct{}{}
		}
	}
	return uids
}

// attempt writes a route's status, and requeues the route on failure.
func (s *Statuses) attempt(ctx context.Context, uid string, queue *statusQueue) {
	err := s.writeStatus(ctx, uid)
	lease := s.o.Writer.o.Lease
	switch {
	case ctx.Err() != nil:
	case err == nil:
		delete(queue.failed, uid)
		queue.failuresInRow = 0
		if len(queue.failed) == 0 {
			s.o.Writer.setStatusError("")
		}
	case apierrors.IsConflict(err):
		s.writes.WithLabelValues("conflict").Inc()
		queue.retry(uid, lease)
	default:
		s.writes.WithLabelValues("failed").Inc()
		s.o.Writer.setStatusError(format.OneLine(err))
		queue.retry(uid, lease)
		if queue.failuresInRow++; queue.failuresInRow >= manyFailures {
			queue.pausedUntil = time.Now().Add(lease / 3)
		}
	}
}

// writeStatus updates a route's status if it differs from the desired status.
func (s *Statuses) writeStatus(ctx context.Context, uid string) error {
	r := s.o.Directory.Route(uid)
	if r == nil {
		return nil
	}
	is, ok := s.o.Routes.Status(r)
	if !ok {
		return nil
	}
	wanted := ParentStatuses(r, s.o.Directory)
	if gateway.StatusDigest(wanted) == is.Said {
		return nil
	}
	s.requests[r.Namespace]++
	ctx, cancel := context.WithTimeout(ctx, s.o.Writer.o.Lease/6)
	defer cancel()
	path := []string{"/apis", gateway.Group, is.APIVersion, "namespaces", r.Namespace, gateway.Resource(r.Kind.String()), r.Name}
	text, err := s.api.Get().AbsPath(path...).Do(ctx).Raw()
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	o := &routeObject{}
	if err := json.Unmarshal(text, o); err != nil {
		return err
	}
	if o.Metadata.UID != r.UID || o.Metadata.Generation != r.Generation {
		return nil // the watch will deliver the new object
	}
	parents, changes, err := mergeParents(o, r, wanted, metav1.Now())
	if err != nil || parents == nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": o.Metadata.ResourceVersion},
		"status":   map[string]any{"parents": parents},
	})
	if err != nil {
		return err
	}
	if err := s.api.Patch(types.MergePatchType).AbsPath(append(path, "status")...).Body(patch).Do(ctx).Error(); err != nil {
		return err
	}
	s.writes.WithLabelValues("written").Inc()
	for _, e := range eventsOf(r, is.APIVersion, changes) {
		s.o.Writer.Say(e)
	}
	return nil
}

// statusQueue holds the time at which each route is due, by UID. It is not safe for concurrent use.
type statusQueue struct {
	at            map[string]time.Time
	failed        map[string]int // consecutive failures per route
	failuresInRow int            // consecutive failures across all routes
	pausedUntil   time.Time      // nothing is due before this time
}

func (q *statusQueue) add(uids map[string]struct{}, at time.Time) {
	for uid := range uids {
		if _, ok := q.at[uid]; !ok {
			q.at[uid] = at
		}
	}
}

func (q *statusQueue) retry(uid string, limit time.Duration) {
	pause := backoff.After(q.failed[uid], statusRetryDelay, limit)
	q.failed[uid]++
	q.at[uid] = time.Now().Add(jittered(pause))
}

// due removes and yields the routes that are due and have their turn, earliest first.
func (q *statusQueue) due(now time.Time, hasTurn func(uid string) bool) iter.Seq[string] {
	uids := slices.SortedFunc(maps.Keys(q.at), func(a, b string) int { return q.at[a].Compare(q.at[b]) })
	return func(yield func(string) bool) {
		for _, uid := range uids {
			if q.at[uid].After(now) || q.pausedUntil.After(now) {
				return
			}
			if !hasTurn(uid) {
				continue
			}
			delete(q.at, uid)
			if !yield(uid) {
				return
			}
		}
	}
}

// wait returns the time until the next route is due, capped at limit.
func (q *statusQueue) wait(now time.Time, limit time.Duration) time.Duration {
	for _, at := range q.at {
		limit = min(limit, max(at.Sub(now), q.pausedUntil.Sub(now), 0))
	}
	return limit
}
