package resources

import (
	"maps"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
)

// dependent is a published name that has to be compiled again when a subject of its target changes.
type dependent struct {
	key      string // sorts the dependents
	compile  func(*endpoints.Resolver)
	subjects []endpoints.Subject
}

// dependents finds the dependents of a subject. Compiler.mu guards it.
type dependents struct {
	bySubject map[endpoints.Subject]map[*dependent]struct{}
	stale     map[*dependent]struct{} // to be compiled at the next change of Services
}

// set notes on what a dependent depends from now on.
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

// markPods marks the dependents of the addresses of an owner's pods as stale; the view may be nil.
func (ds *dependents) markPods(o *nodecache.Owner) {
	if o == nil || len(ds.bySubject) == 0 {
		return
	}
	for _, pod := range o.Pods {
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
