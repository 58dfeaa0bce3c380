// Package learn tracks the dependencies of workloads: the served clusters that their sidecars have requested for calls.
// These clusters are preloaded in the sidecars of new pods.
//
// Only clients whose pod the kernel has authenticated are counted, so a pod can only add dependencies to its own
// workload.
package learn

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// defaultMaxNames limits the total number of dependencies: about 5 MB if every name has the maximum length.
	defaultMaxNames = 8 << 10
	// usageResolution is the granularity of the last-use time. It keeps a dependency in constant use from dirtying the
	// checkpoint.
	usageResolution = time.Hour
)

// Dependencies holds the dependencies of all workloads. Create it with [New]. All methods are safe for concurrent use.
type Dependencies struct {
	maxNames int

	// mu guards the fields below.
	mu        sync.Mutex
	workloads map[nodecache.Workload]map[string]time.Time // the last use of each cluster
	names     int                                         // total over all workloads
	changes   uint64
}

// Dependency is a cluster that a workload calls.
type Dependency struct {
	Cluster string
	Used    time.Time // last use, accurate to the hour
}

// New returns dependencies initialized from saved, which may be nil.
func New(saved []nodecache.SavedDependencies, now time.Time) *Dependencies {
	d := &Dependencies{maxNames: defaultMaxNames, workloads: map[nodecache.Workload]map[string]time.Time{}}
	for _, s := range saved {
		for name, at := range s.Names {
			d.useLocked(s.Workload, name, at)
		}
	}
	d.Expire(now)
	d.changes = 0
	return d
}

// Use records that a workload called the clusters at the given time.
func (d *Dependencies) Use(w nodecache.Workload, clusters []string, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range clusters {
		d.useLocked(w, name, now)
	}
}

// stable replaces a CronJob's Job with the CronJob, so that each run preloads what the earlier ones have called.
func stable(w nodecache.Workload) nodecache.Workload {
	if name := mtls.WorkloadOf(w.Kind, w.Name); name != w.Name {
		w.Kind, w.Name = "CronJob", name
	}
	return w
}

func (d *Dependencies) useLocked(w nodecache.Workload, name string, at time.Time) {
	w = stable(w)
	names := d.workloads[w]
	last, known := names[name]
	if known && at.Sub(last) < usageResolution {
		return
	}
	if names == nil {
		names = map[string]time.Time{}
		d.workloads[w] = names
	}
	if !known {
		d.names++
	}
	names[name] = at
	d.changes++
	for len(names) > nodecache.MaxDependencies {
		d.dropLocked(w, nodecache.LatestFirst(names)[len(names)-1])
	}
	if d.names > d.maxNames {
		d.dropOldestLocked()
	}
}

func (d *Dependencies) dropLocked(w nodecache.Workload, name string) {
	names := d.workloads[w]
	delete(names, name)
	d.names--
	d.changes++
	if len(names) == 0 {
		delete(d.workloads, w)
	}
}

// dropOldestLocked evicts the least recently active workload. If a namespace has more than half of the dependencies, only
// its workloads are candidates.
func (d *Dependencies) dropOldestLocked() {
	usage := fairshare.Usage{}
	for w, names := range d.workloads {
		usage.Add(w.Namespace, len(names))
	}
	largest, n := usage.Largest()
	var oldest nodecache.Workload
	var oldestUse time.Time
	for w, names := range d.workloads {
		if n > d.maxNames/2 && w.Namespace != largest {
			continue
		}
		last := slices.MaxFunc(slices.Collect(maps.Values(names)), time.Time.Compare)
		if oldestUse.IsZero() || last.Before(oldestUse) {
			oldest, oldestUse = w, last
		}
	}
	for name := range d.workloads[oldest] {
		d.dropLocked(oldest, name)
	}
}

// Expire drops dependencies that were not used for [nodecache.DependencyTTL].
func (d *Dependencies) Expire(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for w, names := range d.workloads {
		for name, at := range names {
			if now.Sub(at) >= nodecache.DependencyTTL {
				d.dropLocked(w, name)
			}
		}
	}
}

// Of returns the dependencies of a workload, sorted by name.
func (d *Dependencies) Of(w nodecache.Workload, now time.Time) []Dependency {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []Dependency
	for name, at := range d.workloads[stable(w)] {
		if now.Sub(at) < nodecache.DependencyTTL {
			list = append(list, Dependency{name, at})
		}
	}
	slices.SortFunc(list, func(a, b Dependency) int { return cmp.Compare(a.Cluster, b.Cluster) })
	return list
}

// Saved returns all dependencies in the form that [New] accepts, in unspecified order.
func (d *Dependencies) Saved() []nodecache.SavedDependencies {
	d.mu.Lock()
	defer d.mu.Unlock()
	saved := make([]nodecache.SavedDependencies, 0, len(d.workloads))
	for w, names := range d.workloads {
		saved = append(saved, nodecache.SavedDependencies{Workload: w, Names: maps.Clone(names)})
	}
	return saved
}

// Changes returns a counter that increases whenever the result of [Dependencies.Saved] changes.
func (d *Dependencies) Changes() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changes
}

// Len returns the number of workloads and the total number of dependencies.
func (d *Dependencies) Len() (workloads, names int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.workloads), d.names
}
