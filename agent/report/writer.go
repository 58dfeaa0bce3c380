package report

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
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

	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// DefaultLease is how long a Lease lasts without renewal. Each agent reads it once in
	// that time: 1,500 agents make 25 requests a second. No user waits for an Event.
	DefaultLease = time.Minute

	// An agent that becomes elected writes the Events of the last replayPeriod, which is
	// longer than the time in which no agent may be elected: maxRecentEvents at most.
	maxRecentEvents = 512
	replayPeriod    = 10 * time.Minute

	// Events a second, and at once.
	eventRate, eventBurst = 5, 50

	releaseTimeout = time.Second
)

// WriterOptions configures a [Writer].
type WriterOptions struct {
	// Namespace and Name are those of the Lease.
	Namespace, Name string
	Node            string             // of this agent; part of its identity in the Lease
	Lease           time.Duration      // in whole seconds; 0 is DefaultLease
	State           func(string)       // gets "on: DETAIL" or "off: REASON" in order; it must not block; nil: none
	Health          func(health.State) // like State, with a reason code
	Logger          *slog.Logger
	Metrics         prometheus.Registerer // nil: none
}

// Writer writes Events: while its agent is elected those that every agent knows of, and
// always those that its agent alone knows of. Its methods are safe for concurrent use.
type Writer struct {
	o           WriterOptions
	election    *election      // owned by Run
	events      rest.Interface // limited to eventRate
	writes      *prometheus.CounterVec
	wake        chan struct{} // capacity 1: there may be something to write
	wonElection chan struct{} // capacity 1: this agent has become elected

	// mu guards what follows. Options.State is called under it.
	mu          sync.Mutex
	until       time.Time     // this agent is elected before it
	holder      string        // of the Lease, when it was last read
	recent      []queuedEvent // oldest first
	eventError  string        // why Events cannot be written; empty while they can
	statusError string        // why statuses of routes cannot be written; empty while they can
	state       health.State
	loggedState health.State // at the last unlockAndLog
}

// queuedEvent is an Event of the last replayPeriod.
type queuedEvent struct {
	Event
	name     string // in the API
	at       time.Time
	failedAt time.Time // of the last failed write; zero: none
	done     bool      // it needs no further write
}

// NewWriter returns a writer for the API server of the config. It makes no
// connection before [Writer.Run].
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
			// Two agents of one node are two while one takes over from the other.
			identity: fmt.Sprintf("%s-%08x", o.Node, rand.Uint32()),
		},
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_events_total", Help: "Events that this agent had to write, by result: written, known (the API server had it), failed, or dropped (too many).",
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

// Say queues an Event. It is written if it is this agent's own, or if this agent is elected
// within replayPeriod. An equal Event within that time is dropped. Say never blocks.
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
		if !w.recent[0].done && (w.recent[0].Own || w.electedLocked()) {
			w.writes.WithLabelValues("dropped").Inc()
		}
		w.recent = append(w.recent[:0], w.recent[1:]...)
	}
	w.recent = append(w.recent, queuedEvent{Event: e, name: name, at: now})
	w.wakeUp()
}

func (w *Writer) wakeUp() { notify.Wake(w.wake) }

func (w *Writer) electedLocked() bool { return time.Now().Before(w.until) }

func (w *Writer) isElected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.electedLocked()
}

// setStatusError sets why the statuses of routes cannot be written; empty: they can.
func (w *Writer) setStatusError(reason string) {
	w.mu.Lock()
	defer w.unlockAndLog()
	if w.statusError != reason {
		w.statusError = reason
		w.updateStateLocked()
	}
}

// Run takes part in the election and writes until ctx ends, and then releases the Lease. It
// is called once.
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

// attempt reads, takes or renews the Lease, and returns the time until the next attempt.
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
		w.eventError = "" // no Event waits because of it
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
		w.o.Logger.Debug("the lease is not released", "error", err)
	}
}

// write writes the Events that are due. After a failure it continues at the next attempt
// for the Lease.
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

// next returns the Event to write now: the one whose write failed longest ago, or never.
// So an Event that always fails keeps no other waiting.
func (w *Writer) next() (queuedEvent, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if due := w.dueLocked(); len(due) > 0 {
		return slices.MinFunc(due, func(a, b queuedEvent) int { return a.failedAt.Compare(b.failedAt) }), true
	}
	return queuedEvent{}, false
}

// dueLocked returns the Events that have to be written, oldest first.
func (w *Writer) dueLocked() []queuedEvent {
	return slices.DeleteFunc(slices.Clone(w.recent), func(s queuedEvent) bool {
		return s.done || !s.Own && !w.electedLocked() || time.Since(s.at) >= replayPeriod
	})
}

// post writes an Event. It returns nil if the API server has the Event already.
func (w *Writer) post(ctx context.Context, s *queuedEvent) error {
	ctx, cancel := context.WithTimeout(ctx, w.o.Lease/6)
	defer cancel()
	kind, at := corev1.EventTypeNormal, metav1.NewTime(s.at)
	if s.Warning {
		kind = corev1.EventTypeWarning
	}
	namespace := cmp.Or(s.Object.Namespace, metav1.NamespaceDefault) // the latter for a node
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
	// Another write changes nothing if the Event is invalid or its namespace is deleted. A
	// missing right may be granted.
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

// updateStateLocked sets the state, unless the Lease cannot be read: attempt sets that.
func (w *Writer) updateStateLocked() {
	switch {
	case w.eventError != "":
		w.setStateLocked(health.Off(health.Error, "Events cannot be written: "+w.eventError))
	case w.statusError != "":
		w.setStateLocked(health.Off(health.Error, "statuses of routes cannot be written: "+w.statusError))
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

// unlockAndLog releases mu, and logs the beginning and the end of an error, and that this
// agent has become elected.
func (w *Writer) unlockAndLog() {
	before, state := w.loggedState, w.state
	w.loggedState = state
	w.mu.Unlock()
	isOn, wasOn := !state.IsOff(), !before.IsOff()
	switch {
	case state == before:
	case !isOn && wasOn:
		w.o.Logger.Warn("reports are not written", "part", "reports", "state", state.String())
	case isOn && (!wasOn || state.Reason == health.Leader):
		w.o.Logger.Info("reports are written", "part", "reports", "state", state.String())
	}
}
