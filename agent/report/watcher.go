package report

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// gatherInterval is how long directory changes are batched. A rollout changes the same owners many times.
const gatherInterval = 300 * time.Millisecond

// recheckInterval is how often incompatible revisions and conflicting providers are matched with the recent calls.
const recheckInterval = 3 * time.Second

// Options configures a [Watcher].
type Options struct {
	Directory *nodecache.Directory
	// Claimants returns the provider of a service in a namespace, and the conflicting providers: owners of other
	// workloads that also serve it. Its result must reflect every change that the directory has seen.
	Claimants func(namespace, service string) (provider string, conflicting []*nodecache.Owner)
	History   *callhistory.History // optional; used to find the callers of dropped methods
	// WaitsForCallsByName reports conflicting providers only after [Watcher.NoteCallByName].
	WaitsForCallsByName bool
	Say                 func(Event) // receives Events; must not block
	Logger              *slog.Logger
	Metrics             prometheus.Registerer // optional
}

// Watcher compares each owner's services with the previous revision of its workload and with other workloads.
type Watcher struct {
	o       Options
	changes *prometheus.CounterVec

	// Run owns the fields below.
	conflicts map[service]map[nodecache.OwnerKey]struct{} // the conflicting providers that were reported, by service
	ignored   map[nodecache.OwnerKey][]string             // annotation errors already reported
	contracts map[nodecache.Workload][]*contract          // oldest first
	// incompatible has the workloads with incompatible contracts, and the size of their former ones.
	incompatible map[nodecache.Workload]int

	// mu guards the fields below. Only Run writes them, except for calledByName, and it reads the directory while holding mu.
	mu           sync.Mutex
	problems     map[nodecache.Workload][]diagnosis.Problem
	calledByName map[service]struct{} // since the last check of the conflicts
	byOwner      map[nodecache.OwnerKey]*revision
	revisions    map[nodecache.Workload][]*revision
}

// service is a gRPC service of one namespace.
type service struct{ namespace, name string }

// NewWatcher returns a watcher, which is idle until [Watcher.Run].
func NewWatcher(o Options) *Watcher {
	w := &Watcher{
		o: o,
		changes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_contract_changes_total",
			Help: "gRPC services added or dropped between consecutive revisions of a workload, by kind.",
		}, []string{"kind"}),
		conflicts:    map[service]map[nodecache.OwnerKey]struct{}{},
		ignored:      map[nodecache.OwnerKey][]string{},
		contracts:    map[nodecache.Workload][]*contract{},
		incompatible: map[nodecache.Workload]int{},
		problems:     map[nodecache.Workload][]diagnosis.Problem{},
		calledByName: map[service]struct{}{},
		byOwner:      map[nodecache.OwnerKey]*revision{},
		revisions:    map[nodecache.Workload][]*revision{},
	}
	for _, kind := range []string{"added", "dropped"} {
		w.changes.WithLabelValues(kind)
	}
	if o.Metrics != nil {
		o.Metrics.MustRegister(w.changes)
	}
	return w
}

// Run watches the directory until ctx is done. Changes that already exist at the start are available from
// [Watcher.Change], but are reported only if one of the two revisions is newer than the checkpoint.
func (w *Watcher) Run(ctx context.Context) {
	sub := w.o.Directory.Subscribe()
	defer sub.Close()
	w.handle(sub.Poll(), true)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for tick := time.Tick(recheckInterval); ; {
		select {
		case <-tick:
			w.recheck()
			continue
		case <-sub.Changed():
		case <-ctx.Done():
			return
		}
		timer.Reset(gatherInterval)
		select {
		case <-timer.C:
			w.handle(sub.Poll(), false)
		case <-ctx.Done():
			return
		}
	}
}

// Change returns how an owner differs from the previous revision of its workload.
func (w *Watcher) Change(key nodecache.OwnerKey) Change {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r := w.byOwner[key]; r != nil && r.history != nil {
		c := r.change
		c.DroppedMethods = r.droppedMethods
		return c
	}
	return Change{}
}

// handle compares the changed owners and reports new differences. atStart is set for the owners that are already in the
// directory when Run starts.
func (w *Watcher) handle(keys []nodecache.OwnerKey, atStart bool) {
	services, workloads := map[service]struct{}{}, map[nodecache.Workload]struct{}{}
	var events []Event
	var differences, dropped []difference // dropped also covers changes to methods only
	w.mu.Lock()
	for _, key := range keys {
		o := w.o.Directory.Owner(key)
		w.updateLocked(key, o, services, workloads)
		events = append(events, w.reportAnnotations(key, o)...)
	}
	for workload := range workloads {
		for _, r := range w.revisions[workload] {
			isOlder := func(other *revision) bool { return other.compare(r.age) < 0 }
			r.isSuccessor = r.isSuccessor || slices.ContainsFunc(w.revisions[workload], isOlder)
			previous := w.previousLocked(r)
			d, ok := r.compareWith(previous, atStart)
			if ok {
				differences = append(differences, d)
			}
			if methods := w.compareMethodsLocked(r, previous); len(d.Dropped)+len(methods) > 0 && !atStart {
				dropped = append(dropped, difference{r.owner(), Change{Dropped: d.Dropped, DroppedMethods: methods}})
			}
		}
	}
	w.mu.Unlock()
	for _, d := range differences {
		events = append(events, w.reportDifference(d)...)
	}
	for _, d := range dropped {
		events = append(events, w.reportCallers(d)...)
	}
	for s := range services {
		if !w.o.WaitsForCallsByName {
			events = append(events, w.reportConflicts(s)...)
		} else if w.conflicts[s] != nil {
			w.forgetEndedConflicts(s)
		}
	}
	for workload := range workloads {
		events = append(events, w.checkWire(workload)...)
	}
	for _, e := range events {
		w.o.Say(e)
	}
}

// recheck reports what depends on the calls.
func (w *Watcher) recheck() {
	w.mu.Lock()
	called := w.calledByName
	w.calledByName = map[service]struct{}{}
	w.mu.Unlock()
	var events []Event
	for s := range called {
		events = append(events, w.reportConflicts(s)...)
	}
	for _, workload := range slices.Collect(maps.Keys(w.incompatible)) {
		events = append(events, w.checkWire(workload)...)
	}
	for _, e := range events {
		w.o.Say(e)
	}
}

// updateLocked stores the owner's current state, or removes the owner if o is nil. It adds the owner's workload to
// workloads, and its old and new services to services.
func (w *Watcher) updateLocked(key nodecache.OwnerKey, o *nodecache.Owner, services map[service]struct{}, workloads map[nodecache.Workload]struct{}) {
	r := w.byOwner[key]
	addServices := func() {
		for _, name := range r.services {
			services[service{r.workload.Namespace, name}] = struct{}{}
		}
	}
	if r != nil {
		addServices()
	}
	if o == nil || o.Name == "" { // an owner that is only referenced by a route has no name
		if r != nil {
			w.updateContracts(r, nil)
			workloads[r.workload] = struct{}{}
			delete(w.byOwner, key)
			others := slices.DeleteFunc(w.revisions[r.workload], func(o *revision) bool { return o == r })
			if w.revisions[r.workload] = others; len(others) == 0 {
				delete(w.revisions, r.workload)
			}
		}
		return
	}
	if r == nil {
		r = &revision{age: age{key: key}, workload: o.Workload, name: o.Name}
		w.byOwner[key] = r
		w.revisions[r.workload] = append(w.revisions[r.workload], r)
	}
	workloads[r.workload] = struct{}{}
	r.update(o)
	w.updateContracts(r, o)
	if o.Refused == "" { // otherwise it provides none of its services
		addServices()
	}
}

// previousLocked returns the newest revision that is older than r, skipping revisions that did not report their
// services.
func (w *Watcher) previousLocked(r *revision) *revision {
	var previous *revision
	for _, o := range w.revisions[r.workload] {
		if !o.unanswered && o.compare(r.age) < 0 && (previous == nil || o.compare(previous.age) > 0) {
			previous = o
		}
	}
	return previous
}

// reportAnnotations returns an Event for each new error in an owner's annotations. o may be nil.
func (w *Watcher) reportAnnotations(key nodecache.OwnerKey, o *nodecache.Owner) []Event {
	reported := w.ignored[key]
	delete(w.ignored, key)
	if o == nil || len(o.Ignored) == 0 {
		return nil
	}
	w.ignored[key] = o.Ignored
	var events []Event
	for _, text := range o.Ignored {
		if !slices.Contains(reported, text) {
			events = append(events, Ignored(objectOf(o), format.Truncate(text, maxEventText)))
		}
	}
	return events
}

// reportDifference logs and counts a difference, and returns its Events.
func (w *Watcher) reportDifference(d difference) []Event {
	o, added, dropped := d.owner, d.Added, d.Dropped
	w.changes.WithLabelValues("added").Add(float64(len(added)))
	w.changes.WithLabelValues("dropped").Add(float64(len(dropped)))
	level, what := slog.LevelInfo, "new revision serves different gRPC services"
	baseline := "since the previous revision " + d.Previous.String()
	if d.Previous == o.Key {
		what, baseline = "revision changed its gRPC services", "within this revision"
	}
	if len(dropped) > 0 {
		level = slog.LevelWarn
	}
	w.o.Logger.Log(context.Background(), level, what, "owner", o.Key.String(), "namespace", o.Workload.Namespace, "name", o.Name, "previous", d.Previous.String(), "added", added, "dropped", dropped)
	var events []Event
	if len(dropped) > 0 {
		events = append(events, Event{
			Object: objectOf(o), Warning: true, Reason: ReasonDropped,
			Message: fmt.Sprintf("gRPC services removed %s: %s", baseline, list(dropped)),
		})
	}
	if len(added) > 0 {
		events = append(events, Event{
			Object: objectOf(o), Reason: ReasonAdded,
			Message: fmt.Sprintf("gRPC services added %s: %s", baseline, list(added)),
		})
	}
	return events
}
