package nodecache

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/fingerpost/fingerpost/internal/notify"
)

// Subscription returns the changes of a directory. Several changes of one owner or Service count
// as one until they are fetched, so a slow subscriber costs little memory and blocks no writer.
// Several goroutines can use a Subscription; each change goes to one of them.
type Subscription struct {
	dir    *Directory
	notify chan struct{} // capacity 1

	// mu protects the fields below. Writers take it under Directory.mu, the subscriber alone.
	mu       sync.Mutex
	owners   changeSet[OwnerKey]
	services changeSet[Name]
	closed   bool
}

// changeSet has keys in the order of their first change.
type changeSet[K comparable] struct {
	list []K
	set  map[K]struct{}
}

func (c *changeSet[K]) add(k K) {
	if last := len(c.list) - 1; last >= 0 && c.list[last] == k {
		return // the usual case for many changes in a row
	}
	if _, ok := c.set[k]; ok {
		return
	}
	if c.set == nil {
		c.set = map[K]struct{}{}
	}
	c.set[k] = struct{}{}
	c.list = append(c.list, k)
}

// removeAll returns the keys and leaves none.
func (c *changeSet[K]) removeAll() []K {
	list := c.list
	c.list = nil
	if len(list) > maxClearedKeys {
		c.set = nil
	} else {
		clear(c.set)
	}
	return list
}

// maxClearedKeys is the size up to which the map of a changeSet is used again. Clearing a map
// takes time by the size that it once had.
const maxClearedKeys = 256

// Subscribe returns a subscription that begins with a change of every owner.
func (d *Directory) Subscribe() *Subscription { return d.subscribe(false) }

// SubscribeServices returns a subscription that also has the changes of Services, by
// [Subscription.PollServices]. It begins with a change of every owner, of every Service, and of
// every Service that a route names.
func (d *Directory) SubscribeServices() *Subscription { return d.subscribe(true) }

func (d *Directory) subscribe(services bool) *Subscription {
	s := &Subscription{dir: d, notify: make(chan struct{}, 1)}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.subs[s] = struct{}{}
	for key := range d.owners {
		s.addOwner(key)
	}
	for key := range d.starting {
		s.addOwner(key)
	}
	if services {
		d.serviceSubs[s] = struct{}{}
		names := slices.Collect(maps.Keys(d.services.byName))
		names = slices.AppendSeq(names, maps.Keys(d.routes.byParent))
		for _, name := range slices.AppendSeq(names, maps.Keys(d.routes.byBackend)) {
			s.addService(name)
		}
	}
	return s
}

// Next waits for changes, and returns the keys of the owners that changed since the last call, in
// the order of their first change. A view that is read afterwards is at least as new as the
// change. Next returns the error of ctx, or [ErrClosed]; it returns changes also if ctx has ended.
// Next does not wait for changes of Services; use [Subscription.Changed].
func (s *Subscription) Next(ctx context.Context) ([]OwnerKey, error) {
	for {
		if keys, closed := s.removeOwners(); len(keys) > 0 {
			return keys, nil
		} else if closed {
			return nil, ErrClosed
		}
		select {
		case <-s.notify:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Poll is Next without waiting. It returns nil if nothing changed.
func (s *Subscription) Poll() []OwnerKey {
	keys, _ := s.removeOwners()
	return keys
}

// PollServices returns the names of the Services that changed since the last call, in the order of
// their first change, nil if none did. A Service changes with its slices, the pods behind it, their
// owners' knowledge, and the routes that have it as a parent or a backend. The directory need not
// have the Service. What is read afterwards is at least as new as the change. A subscription of
// [Directory.Subscribe] has no Services.
func (s *Subscription) PollServices() []Name {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.services.removeAll()
}

// Changed returns a channel that gets a value after changes. One value can stand for many changes,
// or for none.
func (s *Subscription) Changed() <-chan struct{} { return s.notify }

// Close ends the subscription and every Next that waits.
func (s *Subscription) Close() {
	s.dir.mu.Lock()
	delete(s.dir.subs, s)
	delete(s.dir.serviceSubs, s)
	s.dir.mu.Unlock()
	s.mu.Lock()
	s.closed, s.owners, s.services = true, changeSet[OwnerKey]{}, changeSet[Name]{}
	s.mu.Unlock()
	s.notifyReader()
}

func (s *Subscription) removeOwners() (keys []OwnerKey, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		s.notifyReader() // another Next may wait as well
	}
	return s.owners.removeAll(), s.closed
}

func (s *Subscription) addOwner(key OwnerKey) {
	s.mu.Lock()
	if !s.closed {
		s.owners.add(key)
	}
	s.mu.Unlock()
	s.notifyReader()
}

func (s *Subscription) addService(name Name) {
	s.mu.Lock()
	if !s.closed {
		s.services.add(name)
	}
	s.mu.Unlock()
	s.notifyReader()
}

func (s *Subscription) notifyReader() { notify.Wake(s.notify) }

// The methods below notify subscribers. d.mu must be held.

// notifyOwner notifies subscribers of the owner alone.
func (d *Directory) notifyOwner(key OwnerKey) {
	for s := range d.subs {
		s.addOwner(key)
	}
}

// ownerChanged notifies subscribers of the owner and of the revisions that may inherit from it.
func (d *Directory) ownerChanged(key OwnerKey) {
	d.notifyOwner(key)
	if rec := d.ownerWithPods(key); rec != nil {
		d.notifyRevisions(rec)
	}
}

func (d *Directory) serviceChanged(name Name) {
	for s := range d.serviceSubs {
		s.addService(name)
	}
}

// podChanged notifies subscribers of the pod's owner and Services.
func (d *Directory) podChanged(p *Pod) {
	d.ownerChanged(p.Owner)
	d.servicesOfPodChanged(p)
}

// knowledgeChanged notifies subscribers of the owner, and of the Services of its pods.
func (d *Directory) knowledgeChanged(key OwnerKey) {
	d.ownerChanged(key)
	if rec := d.owners[key]; rec != nil {
		for _, p := range rec.pods {
			d.servicesOfPodChanged(p)
		}
	}
}

func (d *Directory) servicesOfPodChanged(p *Pod) {
	if len(d.serviceSubs) == 0 {
		return
	}
	for _, e := range d.services.ofPod[p.UID] {
		d.serviceChanged(e.Service.Key())
	}
}
