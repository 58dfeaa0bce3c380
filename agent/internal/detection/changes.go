package detection

import "github.com/fingerpost/fingerpost/nodecache"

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
