package resources

import (
	"maps"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// dependent is a published name that must be recompiled when one of its subjects changes.
type dependent struct {
	key      string // sort key
	compile  func(*endpoints.Resolver)
	subjects []endpoints.Subject
}

// dependents indexes dependents by subject. It is guarded by Compiler.mu.
type dependents struct {
	bySubject map[endpoints.Subject]map[*dependent]struct{}
	stale     map[*dependent]struct{} // recompiled on the next Service change
}

// set replaces the subjects of a dependent.
func (ds *dependents) set(d *dependent, subjects []endpoints.Subject) {
	for _, s := range d.subjects {
		if delete(ds.bySubject[s], d); len(ds.bySubject[s]) == 0 {
			delete(ds.bySubject, s)
		}
	}
	d.subjects = subjects
	for _, s := range subjects {
		if ds.bySubject[s] == nil {
			ds.bySubject[s] = map[*dependent]struct{}{}
		}
		ds.bySubject[s][d] = struct{}{}
	}
}

func (ds *dependents) remove(d *dependent) {
	ds.set(d, nil)
	delete(ds.stale, d)
}

// mark marks a dependent as stale.
func (ds *dependents) mark(d *dependent) { ds.stale[d] = struct{}{} }

// markServices marks the dependents of the Services and of their addresses as stale.
func (ds *dependents) markServices(r *endpoints.Resolver, names []nodecache.Name) {
	for _, name := range names {
		maps.Copy(ds.stale, ds.bySubject[endpoints.Subject{Service: name}])
		if v := r.Service(name); v != nil {
			for _, ip := range v.ClusterIPs {
				maps.Copy(ds.stale, ds.bySubject[endpoints.Subject{Addr: ip}])
			}
		}
	}
}

// markPods marks the dependents of an owner and of its pods' addresses as stale. o may be nil.
func (ds *dependents) markPods(dir Directory, key nodecache.OwnerKey, o *nodecache.Owner) {
	if len(ds.bySubject) == 0 {
		return
	}
	maps.Copy(ds.stale, ds.bySubject[endpoints.Subject{Owner: key}])
	for _, pod := range podsOf(dir, key, o) {
		maps.Copy(ds.stale, ds.bySubject[endpoints.Subject{Addr: pod.Addr.Unmap()}])
		for _, addr := range pod.More {
			maps.Copy(ds.stale, ds.bySubject[endpoints.Subject{Addr: addr.Unmap()}])
		}
	}
}

// compileStale compiles the stale dependents.
func (ds *dependents) compileStale(r *endpoints.Resolver) {
	stale := ds.stale
	ds.stale = map[*dependent]struct{}{}
	for _, d := range sortedKeys(stale, func(a, b *dependent) int { return strings.Compare(a.key, b.key) }) {
		d.compile(r)
	}
}
