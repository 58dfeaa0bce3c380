package kube

import (
	"context"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// fetchPause is the time between two requests for objects that fit again. fetchRetry follows a failed request.
const fetchPause, fetchRetry = 100 * time.Millisecond, 5 * time.Second

// storedObjects limits the memory that each namespace's routes or policies of one kind take. An object that does not
// fit is replaced by a stub that names the reason: a route without effect, or a policy that denies. The object is
// fetched again when there is room for it.
type storedObjects struct {
	watch   *resourceWatch
	forward func(nodecache.Name, change) // applies an object or its stub
	clients func(*storedObject) rest.Interface
	wake    chan struct{} // capacity 1

	// The watch's worker owns these fields.
	ledger  *budget.Ledger[nodecache.Name]
	objects map[nodecache.Name]*storedObject

	// mu protects wanted. No other lock is acquired under it.
	mu     sync.Mutex
	wanted map[nodecache.Name]*storedObject // stubs whose objects fit
}

// storedObject is a route or policy, or its stub, with the charge of the full object. It is immutable.
type storedObject struct {
	*podrecord.Kept
	charge  budget.Charge
	version string // resourceVersion
	isStub  bool
	// isFetched is set if the object does not come from the watch, which may have passed its version.
	isFetched bool
}

// limitStorage passes the objects of a watch through a new storedObjects.
func (c *Cluster) limitStorage(w *resourceWatch, clients func(*storedObject) rest.Interface) {
	isListed := func() bool { return w.listed.Load() }
	w.stored = &storedObjects{
		watch: w, forward: w.apply, clients: clients, wake: make(chan struct{}, 1),
		ledger:  budget.NewLedger[nodecache.Name](c.store.dir.Budget(), budget.Stored(w.resource), isListed),
		objects: map[nodecache.Name]*storedObject{}, wanted: map[nodecache.Name]*storedObject{},
	}
	w.apply = w.stored.apply
}

func newStoredObject(o podrecord.Object) *storedObject {
	if stored, ok := o.(*storedObject); ok {
		return stored
	}
	s := &storedObject{Kept: o.(*podrecord.Kept)}
	switch v := s.Value.(type) {
	case *gateway.Object:
		s.version, s.charge = v.Version, v.Route.StorageCharge()
	case *authz.Policy:
		s.version, s.charge = v.ResourceVersion, v.StorageCharge()
	}
	return s
}

// stub returns the stub of an object.
func (s *storedObjects) stub(o *storedObject) *storedObject {
	if o.isStub {
		return o
	}
	reason := s.ledger.Exceeded(o.Namespace)
	kept := *o.Kept
	switch v := o.Value.(type) {
	case *gateway.Object:
		refused := *v
		refused.Route = v.Route.Refuse(reason)
		kept.Value = &refused
	case *authz.Policy:
		kept.Value = v.Refuse(reason)
	}
	return &storedObject{Kept: &kept, charge: o.charge, version: o.version, isStub: true}
}

// newListFilter returns a function that replaces the objects of a streamed list by stubs once their namespace has
// exceeded its budget, because the reflector holds all objects until the list is complete.
func (s *storedObjects) newListFilter() func(podrecord.Object) podrecord.Object {
	bytes := map[string]int{}
	return func(listed podrecord.Object) podrecord.Object {
		o := newStoredObject(listed)
		if o.charge.Bytes > 0 && bytes[o.Namespace]+o.charge.Bytes > s.ledger.Size() {
			return s.stub(o)
		}
		bytes[o.Namespace] += o.charge.Bytes
		return o
	}
}

func (s *storedObjects) apply(name nodecache.Name, c change) {
	old := s.objects[name]
	if c.object == nil {
		s.forward(name, c)
		if old != nil && (len(c.deletedUIDs) == 0 || slices.Contains(c.deletedUIDs, old.UID)) {
			delete(s.objects, name)
			s.setWanted(name, nil)
			s.applyVerdicts(s.ledger.Remove(name))
		}
		return
	}
	o := newStoredObject(c.object)
	isKnown := old != nil && old.UID == o.UID && old.version == o.version
	switch {
	case o.isFetched && !isKnown:
		return // the watch has delivered another version, or will do so
	case o.isStub && isKnown:
		o = old
	}
	s.objects[name] = o
	s.applyVerdicts(append(s.ledger.Set(name, o.charge), name))
}

func (s *storedObjects) applyVerdicts(names []nodecache.Name) {
	for _, name := range names {
		o := s.objects[name]
		var wanted *storedObject
		if s.ledger.Refuses(name) {
			o = s.stub(o)
		} else if o.isStub {
			wanted = o
		}
		s.objects[name] = o
		s.setWanted(name, wanted)
		s.forward(name, change{object: o.Kept})
	}
}

// setWanted requests the object of a stub, or cancels the request if stub is nil.
func (s *storedObjects) setWanted(name nodecache.Name, stub *storedObject) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stub == nil {
		delete(s.wanted, name)
		return
	}
	s.wanted[name] = stub
	notify.Wake(s.wake)
}

// anyWanted returns a stub whose object fits, or nil.
func (s *storedObjects) anyWanted() *storedObject {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, stub := range s.wanted {
		return stub
	}
	return nil
}

// fetchWanted fetches the objects that fit again, until ctx is done. A stub stays wanted until the worker replaces it.
func (s *storedObjects) fetchWanted(ctx context.Context) {
	for ctx.Err() == nil {
		stub := s.anyWanted()
		if stub == nil {
			select {
			case <-s.wake:
			case <-ctx.Done():
			}
			continue
		}
		pause := fetchRetry
		if s.fetch(ctx, stub) {
			pause = fetchPause
		}
		notify.Sleep(ctx, pause)
	}
}

// fetch queues the object of a stub, and reports whether the API server has it in the stub's version. It sends a list
// request, which is all that the watch's RBAC permissions allow.
func (s *storedObjects) fetch(ctx context.Context, stub *storedObject) bool {
	options := &metav1.ListOptions{FieldSelector: "metadata.name=" + stub.Name.Name}
	response, _ := s.clients(stub).Get().Namespace(stub.Namespace).Resource(s.watch.resource).
		VersionedParams(options, metav1.ParameterCodec).MaxRetries(0).Timeout(versionTimeout).Do(ctx).Get()
	list, ok := response.(*podrecord.DecodedList)
	if !ok || len(list.Items) != 1 {
		return false // the watch reports errors
	}
	o := newStoredObject(list.Items[0].Object)
	o.isFetched = true
	s.watch.queue.offer(o)
	return o.version == stub.version
}
