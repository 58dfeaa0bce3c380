package report

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const (
	// DefaultLease is how long the Lease lasts without renewal. Each agent reads the Lease once per period, so 1,500
	// agents make 25 requests per second. A long period is acceptable because Events are not urgent.
	DefaultLease = time.Minute

	// A new leader writes up to maxRecentEvents Events from the last replayPeriod. The period is longer than any
	// expected gap between leaders.
	maxRecentEvents = 512
	replayPeriod    = 10 * time.Minute

	// Rate limit for Events, per second and burst.
	eventRate, eventBurst = 5, 50

	releaseTimeout = time.Second
)

// WriterOptions configures a [Writer].
type WriterOptions struct {
	// Namespace and Name identify the Lease.
	Namespace, Name string
	Node            string             // this agent's node; part of its holder identity
	Lease           time.Duration      // in whole seconds; 0 means DefaultLease
	State           func(string)       // optional; receives "on: DETAIL" or "off: REASON" in order; must not block
	Health          func(health.State) // like State, with a reason code
	Logger          *slog.Logger
	Metrics         prometheus.Registerer // optional
}

// Writer writes Events to the API server. It writes Events that all agents know about only while its agent is the
// leader, and its agent's own Events at any time. Its methods are safe for concurrent use.
type Writer struct {
	o           WriterOptions
	election    *election      // owned by Run
	events      rest.Interface // rate-limited to eventRate
	writes      *prometheus.CounterVec
	wake        chan struct{} // capacity 1; signals that Events may be due
	wonElection chan struct{} // capacity 1; signals that this agent became the leader

	// mu guards the fields below. WriterOptions.State is called with mu held.
	mu          sync.Mutex
	until       time.Time     // end of this agent's leadership
	holder      string        // Lease holder as of the last read
	recent      []queuedEvent // oldest first
	eventError  string        // why Events cannot be written, or empty
	statusError string        // why route statuses cannot be written, or empty
	state       health.State
	loggedState health.State // state at the last unlockAndLog
}

// queuedEvent is an Event from the last replayPeriod.
type queuedEvent struct {
	Event
	name     string // object name in the API
	at       time.Time
	failedAt time.Time // time of the last failed write, or zero
	done     bool      // no further write is needed
}

// NewWriter returns a Writer. It does not connect to the API server until [Writer.Run].
func NewWriter(config *rest.Config, o WriterOptions) (*Writer, error) {
	if o.Lease == 0 {
		o.Lease = DefaultLease
	}
	leases, err := kubeclient.NewREST(config, nil, coordinationv1.SchemeGroupVersion,
		kubeclient.Codecs(coordinationv1.AddToScheme))
	if err != nil {
		return nil, err
	}
	limited := rest.CopyConfig(config)
	limited.QPS, limited.Burst = eventRate, eventBurst
	events, err := kubeclient.NewREST(limited, nil, corev1.SchemeGroupVersion, kubeclient.Codecs(corev1.AddToScheme))
	if err != nil {
		return nil, err
	}
	w := &Writer{
		o: o, events: events, wake: make(chan struct{}, 1), wonElection: make(chan struct{}, 1),
		election: &election{
			leases: leases, namespace: o.Namespace, name: o.Name, duration: o.Lease.Truncate(time.Second),
			// The random suffix distinguishes two agents on one node during a handover.
			identity: fmt.Sprintf("%s-%08x", o.Node, rand.Uint32()),
		},
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_events_total",
			Help: "Kubernetes Events that this agent attempted to write, by result: written, known (already existed), " +
				"failed, or dropped (buffer full).",
		}, []string{"result"}),
	}
	for _, result := range []string{"written", "known", "failed", "dropped"} {
		w.writes.WithLabelValues(result)
	}
	if o.Metrics != nil {
		o.Metrics.MustRegister(w.writes)
	}
	return w, nil
}

// Say queues an Event. The Event is written if it is marked Own, or if this agent is the leader at some point within
// replayPeriod. Duplicates within that period are dropped. Say never blocks.
func (w *Writer) Say(e Event) {
	name, now := eventName(&e), time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, s := range w.recent {
		if s.name == name && s.Object.Namespace == e.Object.Namespace {
			if now.Sub(s.at) < replayPeriod {
				return
			}
			w.recent = append(w.recent[:i], w.recent[i+1:]...)
			break
		}
	}
	if len(w.recent) == maxRecentEvents {
		w.evictLocked()
	}
	w.recent = append(w.recent, queuedEvent{Event: e, name: name, at: now})
	w.wakeUp()
}

// evictLocked removes the oldest Event of the namespace that has the most.
func (w *Writer) evictLocked() {
	counts := countByNamespace(w.recent)
	most := slices.Max(slices.Collect(maps.Values(counts)))
	i := slices.IndexFunc(w.recent, func(s queuedEvent) bool { return counts[s.Object.Namespace] == most })
	if s := &w.recent[i]; !s.done && (s.Own || w.electedLocked()) {
		w.writes.WithLabelValues("dropped").Inc()
	}
	w.recent = slices.Delete(w.recent, i, i+1)
}

func countByNamespace(events []queuedEvent) map[string]int {
	counts := map[string]int{}
	for i := range events {
		counts[events[i].Object.Namespace]++
	}
	return counts
}

func (w *Writer) wakeUp() { notify.Wake(w.wake) }

func (w *Writer) electedLocked() bool { return time.Now().Before(w.until) }

// IsElected reports whether this agent is the leader.
func (w *Writer) IsElected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.electedLocked()
}

// setStatusError records why route statuses cannot be written. An empty reason clears the error.
func (w *Writer) setStatusError(reason string) {
	w.mu.Lock()
	defer w.unlockAndLog()
	if w.statusError != reason {
		w.statusError = reason
		w.updateStateLocked()
	}
}

// Run takes part in leader election and writes Events until ctx is done, then releases the Lease. Call it once.
func (w *Writer) Run(ctx context.Context) {
	var writing sync.WaitGroup
	writing.Go(func() { w.write(ctx) })
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		select {
		case <-timer.C:
			timer.Reset(w.attempt(ctx))
		case <-ctx.Done():
		}
	}
	writing.Wait()
	w.resign(context.WithoutCancel(ctx))
}

// attempt reads, acquires or renews the Lease, and returns the delay until the next attempt.
func (w *Writer) attempt(ctx context.Context) time.Duration {
	begun := time.Now()
	holder, err := w.election.attempt(ctx)
	w.mu.Lock()
	defer w.unlockAndLog()
	defer w.wakeUp()
	switch {
	case ctx.Err() != nil || err != nil && w.electedLocked():
		return w.o.Lease / 6
	case err != nil:
		w.holder = ""
		w.setStateLocked(health.Off(health.Error, format.OneLine(err)))
		return jittered(w.o.Lease)
	}
	next := jittered(w.o.Lease)
	if w.holder = holder; holder == w.election.identity {
		if !w.electedLocked() {
			notify.Wake(w.wonElection)
		}
		w.until, next = begun.Add(w.o.Lease*2/3), w.o.Lease/3
	} else {
		w.until = time.Time{}
	}
	if len(w.dueLocked()) == 0 {
		w.eventError = "" // the error no longer blocks any Event
	}
	w.updateStateLocked()
	return next
}

// resign releases the Lease.
func (w *Writer) resign(ctx context.Context) {
	w.mu.Lock()
	wasElected := w.electedLocked()
	w.until = time.Time{}
	w.mu.Unlock()
	if !wasElected {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	if err := w.election.release(ctx); err != nil {
		w.o.Logger.Debug("failed to release the Lease", "error", err)
	}
}

// write writes the Events that are due. After a failure, it resumes at the next Lease attempt.
func (w *Writer) write(ctx context.Context) {
	for {
		select {
		case <-w.wake:
		case <-ctx.Done():
			return
		}
		for {
			s, ok := w.next()
			if !ok {
				break
			}
			err := w.post(ctx, &s)
			if ctx.Err() != nil {
				return
			}
			if w.recordResult(&s, err); err != nil {
				break
			}
		}
	}
}

// next returns the next Event to write: one that has never failed, or else the one that failed longest ago. This keeps
// a persistently failing Event from starving the others. Among equals, the namespace with the fewest Events goes first.
func (w *Writer) next() (queuedEvent, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	due := w.dueLocked()
	if len(due) == 0 {
		return queuedEvent{}, false
	}
	counts := countByNamespace(due)
	return slices.MinFunc(due, func(a, b queuedEvent) int {
		return cmp.Or(a.failedAt.Compare(b.failedAt), cmp.Compare(counts[a.Object.Namespace], counts[b.Object.Namespace]))
	}), true
}

// dueLocked returns the Events that need to be written, oldest first.
func (w *Writer) dueLocked() []queuedEvent {
	return slices.DeleteFunc(slices.Clone(w.recent), func(s queuedEvent) bool {
		return s.done || !s.Own && !w.electedLocked() || time.Since(s.at) >= replayPeriod
	})
}

// post writes an Event. It returns nil if the Event already exists.
func (w *Writer) post(ctx context.Context, s *queuedEvent) error {
	ctx, cancel := context.WithTimeout(ctx, w.o.Lease/6)
	defer cancel()
	kind, at := corev1.EventTypeNormal, metav1.NewTime(s.at)
	if s.Warning {
		kind = corev1.EventTypeWarning
	}
	namespace := cmp.Or(s.Object.Namespace, metav1.NamespaceDefault) // node Events go to the default namespace
	err := w.events.Post().Namespace(namespace).Resource("events").Body(&corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: namespace, Name: s.name},
		InvolvedObject: s.Object, Type: kind, Reason: s.Reason, Message: s.Message,
		FirstTimestamp: at, LastTimestamp: at, Count: 1,
		Source: corev1.EventSource{Component: "fingerpost"}, ReportingController: "fingerpost.dev/agent",
	}).Do(ctx).Error()
	switch {
	case err == nil:
		w.writes.WithLabelValues("written").Inc()
	case apierrors.IsAlreadyExists(err):
		w.writes.WithLabelValues("known").Inc()
		return nil
	default:
		w.writes.WithLabelValues("failed").Inc()
	}
	return err
}

func (w *Writer) recordResult(s *queuedEvent, err error) {
	w.mu.Lock()
	defer w.unlockAndLog()
	// Retrying is pointless if the Event is invalid or its namespace is deleted. A missing RBAC permission may still be
	// granted.
	done := err == nil || apierrors.IsInvalid(err) || apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause)
	for i := range w.recent {
		if r := &w.recent[i]; r.name == s.name && r.Object.Namespace == s.Object.Namespace {
			r.done, r.failedAt = done, time.Now()
		}
	}
	w.eventError = ""
	if !done {
		w.eventError = format.OneLine(err)
	} else if err != nil {
		w.wakeUp()
	}
	w.updateStateLocked()
}

// updateStateLocked recomputes the state. Errors in reading the Lease are set by attempt instead.
func (w *Writer) updateStateLocked() {
	switch {
	case w.eventError != "":
		w.setStateLocked(health.Off(health.Error, "failed to write Events: "+w.eventError))
	case w.statusError != "":
		w.setStateLocked(health.Off(health.Error, "failed to write route statuses: "+w.statusError))
	case w.electedLocked():
		w.setStateLocked(health.On(health.Leader, "writer"))
	case w.holder != "" && w.holder != w.election.identity:
		w.setStateLocked(health.On(health.Follower, "follower of "+w.holder))
	}
}

func (w *Writer) setStateLocked(state health.State) {
	if state == w.state {
		return
	}
	w.state = state
	if w.o.State != nil {
		w.o.State(state.String())
	}
	if w.o.Health != nil {
		w.o.Health(state)
	}
}

// unlockAndLog releases mu, then logs if an error appeared or cleared, or if this agent became the leader.
func (w *Writer) unlockAndLog() {
	before, state := w.loggedState, w.state
	w.loggedState = state
	w.mu.Unlock()
	isOn, wasOn := !state.IsOff(), !before.IsOff()
	switch {
	case state == before:
	case !isOn && wasOn:
		w.o.Logger.Warn("cannot write Events or route statuses", "part", "reports", "state", state.String())
	case isOn && (!wasOn || state.Reason == health.Leader):
		w.o.Logger.Info("reporting of Events and route statuses is active", "part", "reports", "state", state.String())
	}
}
