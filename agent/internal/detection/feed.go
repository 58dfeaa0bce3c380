package detection

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/notify"
)

// Feed follows the additions to a set. It is not safe for concurrent use.
type Feed struct {
	ports   *Ports
	version uint64
	added   <-chan struct{}
}

// Feed returns a feed that starts with all ports. The feed of a nil set stays empty.
func (ps *Ports) Feed() *Feed { return &Feed{ports: ps} }

// Added returns a channel that is closed once a port was added after the last call of [Feed.Take].
func (f *Feed) Added() <-chan struct{} { return f.added }

// Take returns the ports that were added since its last call. It skips those that the directory does not confirm, so
// that agents cannot keep a deleted port alive by sending it to each other.
func (f *Feed) Take() (ports []Port) {
	if f.ports == nil || f.added != nil && !notify.IsClosed(f.added) {
		return nil
	}
	f.added = f.ports.added.Changed()
	ports, f.version = f.ports.list(func(e entry) bool { return e.version > f.version })
	return slices.DeleteFunc(ports, func(p Port) bool { return !f.ports.isCurrent(p) })
}
