package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Change is the difference between the services of an owner and of the previous revision of its workload. The zero
// value means no change.
type Change struct {
	// Previous is the previous revision, or the owner itself if its own services changed.
	Previous nodecache.OwnerKey
	// Added and Dropped are sorted.
	Added, Dropped []string
	// DroppedMethods lists the methods that the previous revision served and the owner does not, sorted, as
	// pkg.Service/Method. It includes the methods of Dropped services.
	DroppedMethods []string
}

// revision is a [Watcher]'s state for one owner. Its slices are shared and immutable.
type revision struct {
	age
	workload    nodecache.Workload
	name        string
	services    []string
	origin      nodecache.Origin
	hasPods     bool
	known       bool // its services were discovered or declared
	complete    bool // it serves no other services
	unanswered  bool // it was queried, but did not report its services
	isSuccessor bool // its workload has had an older revision
	*history         // nil until the first comparison; most owners are never compared
}

// age orders the revisions of a workload.
type age struct {
	created time.Time // creation time of its oldest pod; zero if its pods were gone before this process started
	learned time.Time // collection time, or zero
	key     nodecache.OwnerKey
}

func (a age) compare(b age) int {
	return cmp.Or(
		a.created.Compare(b.created), // the zero time is the oldest
		a.learned.Compare(b.learned),
		cmp.Compare(a.key.UID, b.key.UID),
		cmp.Compare(a.key.Revision, b.key.Revision),
	)
}

// history holds the baseline that a revision is compared with.
type history struct {
	initial, everServed []string // its own services: the first set seen, and the union of all sets
	// previous is the previous revision, previousCreated the creation time of its oldest pod, and base its services.
	// They are zero until there is a previous revision.
	previous        nodecache.OwnerKey
	previousCreated time.Time
	base            []string
	change          Change
	droppedMethods  []string            // see Change
	reported        map[string]struct{} // services and methods already reported as added (+) or dropped (-)
}

// update refreshes the revision from the owner's current state.
func (r *revision) update(o *nodecache.Owner) {
	if !o.Created.IsZero() {
		r.created = o.Created
	}
	if o.Info != nil {
		r.learned = o.Info.Collected
	}
	r.origin, r.hasPods = o.Origin, len(o.Pods) > 0
	services, known, complete := servedServices(o)
	if !slices.Equal(services, r.services) {
		r.services = services // otherwise keep the old slice, which may be shared
	}
	r.known, r.complete = known, complete
	r.unanswered = !known && (o.Knowledge == nodecache.Failed || o.Knowledge == nodecache.None)
}

// difference is a change to report.
type difference struct {
	owner *nodecache.Owner // only the key, name and workload are set
	Change
}

// compareWith computes the change from the previous revision, which may be nil, and returns the part not yet reported.
// Changes that already exist at startup are reported only if this revision is newer than the checkpoint.
func (r *revision) compareWith(previous *revision, atStart bool) (_ difference, ok bool) {
	if !r.known || !r.hasPods || r.workload.Kind == "Pod" {
		return difference{}, false
	}
	if r.history == nil {
		r.history = &history{}
	}
	if previous != nil && previous.known && previous.key != r.previous && (r.previous == (nodecache.OwnerKey{}) || previous.created.After(r.previousCreated)) {
		// This is the first comparison, or a rollback that turned this revision's successor into its predecessor.
		r.previous, r.previousCreated, r.everServed, r.reported = previous.key, previous.created, nil, nil
	}
	key := r.previous
	switch {
	case key == nodecache.OwnerKey{}:
		if r.initial == nil {
			r.initial = r.services
		}
		r.base, key = r.initial, r.key
	case previous != nil && previous.key == key && previous.known:
		r.base = previous.services
	}
	r.everServed = union(r.everServed, r.services)
	added, dropped := compare(r.base, r.everServed, r.services, r.complete)
	r.change = Change{}
	if len(added)+len(dropped) > 0 {
		r.change = Change{Previous: key, Added: added, Dropped: dropped}
	}
	added, dropped = r.unreported("+", added), r.unreported("-", dropped)
	isNew := previous != nil && previous.origin == nodecache.OriginCheckpoint && (r.origin == nodecache.OriginSelf || r.origin == nodecache.OriginPeer)
	if len(added)+len(dropped) == 0 || atStart && !isNew {
		return difference{}, false
	}
	return difference{r.owner(), Change{Previous: key, Added: added, Dropped: dropped}}, true
}

func (r *revision) owner() *nodecache.Owner {
	return &nodecache.Owner{Key: r.key, Name: r.name, Workload: r.workload}
}

// unreported returns the names not yet reported with the given sign, and marks them as reported.
func (r *revision) unreported(sign string, names []string) []string {
	if r.reported == nil {
		r.reported = map[string]struct{}{}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, ok := r.reported[sign+name]
		r.reported[sign+name] = struct{}{}
		return ok
	})
}

// compare returns the services that an owner added and dropped. previous is the previous revision's services, or the
// owner's initial services; everServed is everything the owner has served since; now is its current services. Unless
// complete is set, a service missing from now may still be served. All slices are sorted.
func compare(previous, everServed, now []string, complete bool) (added, dropped []string) {
	added = subtract(now, previous)
	if complete {
		dropped = subtract(union(previous, everServed), now)
	}
	return added, dropped
}

// subtract returns the names in a that are not in b. b must be sorted.
func subtract(a, b []string) []string {
	var out []string
	for _, name := range a {
		if _, ok := slices.BinarySearch(b, name); !ok {
			out = append(out, name)
		}
	}
	return out
}

// union returns the sorted union of a and b. It returns a itself in the common case that both are equal.
func union(a, b []string) []string {
	if slices.Equal(a, b) {
		return a
	}
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// servedServices returns an owner's services, sorted, excluding infrastructure services. known reports whether they
// were discovered or declared, and complete whether the owner serves no others.
func servedServices(o *nodecache.Owner) (services []string, known, complete bool) {
	services = slices.DeleteFunc(o.Services(), nodecache.IsInfrastructure)
	if !o.Knowledge.IsFinal() {
		return services, false, false
	}
	complete = true
	if o.Info == nil {
		return services, o.Knowledge == nodecache.Known, true
	}
	for p := range o.Info.All() {
		if p.State != nodecache.PortServes && p.State != nodecache.PortEmpty && !declares(o, p.Port) &&
			!o.IsTentative(p.Port) {
			complete = false
		}
	}
	return services, o.Knowledge == nodecache.Known || complete, complete
}

func declares(o *nodecache.Owner, port uint16) bool {
	return slices.ContainsFunc(o.Pods, func(p nodecache.PodView) bool {
		return slices.ContainsFunc(p.Declared, func(d nodecache.Declared) bool { return d.Port == port })
	})
}
