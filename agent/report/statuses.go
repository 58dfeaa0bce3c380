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
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// statusDelay is how long changes gather before the status of a route is written: a
	// Service is often created right after its route.
	statusDelay = time.Second
	// Requests for statuses a second, and at once. A route takes two.
	statusRate, statusBurst = 10, 20
	// statusRetryDelay is the time after which a failed write is tried again. It doubles up
	// to the duration of the Lease.
	statusRetryDelay = time.Second
	// manyFailures in a row, of different routes, most likely have one cause.
	manyFailures = 3
)

// StatusOptions configures [Statuses].
type StatusOptions struct {
	Directory *nodecache.Directory
	Routes    *gateway.Table // that feeds the directory
	// Current reports whether the directory has the Services and routes as they are now.
	// Otherwise no status is written.
	Current func() bool
	Writer  *Writer               // takes part in the election
	Metrics prometheus.Registerer // nil: none
}

// Statuses writes what [ParentStatuses] returns to status.parents of routes, as long as this
// agent is elected. It reads a route from the API server only if the watch has shown another
// status. It keeps nothing but which routes are due.
type Statuses struct {
	o      StatusOptions
	api    rest.Interface // limited to statusRate
	writes *prometheus.CounterVec
	wake   chan struct{} // capacity 1: changedRoutes has grown

	// mu guards what follows. It is taken under Table.mu.
	mu            sync.Mutex
	changedRoutes map[string]struct{} // UIDs of routes; nil while not elected
}

// NewStatuses returns a writer of statuses for the API server of the config. It does nothing
// before [Statuses.Run], and has to exist before the table's first object.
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
			Name: "fingerpost_route_statuses_total", Help: "Statuses of routes that this agent had to write, by result: written, conflict (another controller wrote meanwhile; it is tried again) or failed.",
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

// Run writes until ctx ends. It is called once, when the directory is complete.
func (s *Statuses) Run(ctx context.Context) {
	for {
		select {
		case <-s.o.Writer.wonElection:
		case <-ctx.Done():
			return
		}
		if s.o.Writer.isElected() {
			s.runElected(ctx)
		}
	}
}

// runElected writes until this agent is no longer elected.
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
		for uid := range queue.due(time.Now()) {
			if ctx.Err() != nil || !s.o.Writer.isElected() {
				return
			}
			s.attempt(ctx, uid, &queue)
		}
		if !s.o.Writer.isElected() {
			return
		}
		timer.Reset(queue.wait(time.Now(), s.o.Writer.o.Lease/6))
	}
}

// takeChanged returns the UIDs of routes whose status may have changed.
func (s *Statuses) takeChanged(sub *nodecache.Subscription) map[string]struct{} {
	sub.Poll() // owners do not matter
	s.mu.Lock()
	uids := s.changedRoutes
	s.changedRoutes = map[string]struct{}{}
	s.mu.Unlock()
	for _, name := range sub.PollServices() {
		for _, r := range slices.Concat(s.o.Directory.RoutesOf(name), s.o.Directory.RoutesTo(name)) {
			uids[r.UID] = struct{}{}
		}
	}
	return uids
}

// attempt writes the status of a route, and queues the route again after a failure.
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

// writeStatus writes the status of a route if the API server has another one.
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
		return nil // the watch will show the new object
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

// statusQueue has the times at which routes are due, by UID. One goroutine owns it.
type statusQueue struct {
	at            map[string]time.Time
	failed        map[string]int // failures in a row
	failuresInRow int            // failures in a row, of any routes
	pausedUntil   time.Time      // nothing is due before it
}

func (q *statusQueue) add(uids map[string]struct{}, at time.Time) {
	for uid := range uids {
		if _, ok := q.at[uid]; !ok {
			q.at[uid] = at
		}
	}
}

func (q *statusQueue) retry(uid string, most time.Duration) {
	pause := min(statusRetryDelay<<min(q.failed[uid], 10), most)
	q.failed[uid]++
	q.at[uid] = time.Now().Add(jittered(pause))
}

// due removes and yields the routes that are due, in the order of their times.
func (q *statusQueue) due(now time.Time) iter.Seq[string] {
	uids := slices.SortedFunc(maps.Keys(q.at), func(a, b string) int { return q.at[a].Compare(q.at[b]) })
	return func(yield func(string) bool) {
		for _, uid := range uids {
			if q.at[uid].After(now) || q.pausedUntil.After(now) {
				return
			}
			if delete(q.at, uid); !yield(uid) {
				return
			}
		}
	}
}

// wait returns the time until the next route is due, at most the given one.
func (q *statusQueue) wait(now time.Time, most time.Duration) time.Duration {
	for _, at := range q.at {
		most = min(most, max(at.Sub(now), q.pausedUntil.Sub(now), 0))
	}
	return most
}
