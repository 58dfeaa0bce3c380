package detection

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Changes has the Services and clients for which the results of [Ports.BalancesForAll], [Ports.BalancesForSome] and
// [Ports.BalancedFor] may have changed.
type Changes struct {
	Services map[nodecache.Name]struct{}
	Clients  map[Client]struct{}
}

// add records a change, unless c is nil.
func (c *Changes) add(k key) {
	if c == nil {
		return
	}
	if c.Services == nil {
		c.Services = map[nodecache.Name]struct{}{}
		c.Clients = map[Client]struct{}{}
	}
	c.Services[k.port.ServiceName()] = struct{}{}
	c.Clients[k.client] = struct{}{}
}

// TakeChanges returns the changes since its last call, and a channel that is closed at the next update of a detection.
// The first call returns no changes. A set can have only one caller of this method.
func (ps *Ports) TakeChanges() (changes Changes, next <-chan struct{}) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.changes != nil {
		changes = *ps.changes
	}
	ps.changes = &Changes{}
	return changes, ps.updated.Changed()
}

// Feed follows the additions to a set, and its renewals. It is not safe for concurrent use.
type Feed struct {
	ports   *Ports
	version uint64
	updated <-chan struct{}
}

// Feed returns a feed that starts with all detections. The feed of a nil set stays empty.
func (ps *Ports) Feed() *Feed { return &Feed{ports: ps} }

// Updated returns a channel that is closed once the set has changed after the last call of [Feed.Take].
func (f *Feed) Updated() <-chan struct{} { return f.updated }

// Take returns the detections that were added or renewed since its last call. It skips those that the directory does not
// confirm, so that agents cannot keep a deleted port alive by sending it to each other.
func (f *Feed) Take() (detections []Detection) {
	if f.ports == nil || f.updated != nil && !notify.IsClosed(f.updated) {
		return nil
	}
	f.updated = f.ports.updated.Changed()
	detections, f.version = f.ports.since(f.version)
	return slices.DeleteFunc(detections, func(found Detection) bool { return !f.ports.isCurrent(found.Port) })
}
