//go:build integration

package redirect

import (
	"time"

	"github.com/cilium/ebpf"

	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Programs returns the attach type of each program, by name.
func Programs() map[string]ebpf.AttachType {
	all := map[string]ebpf.AttachType{}
	for _, h := range hooks {
		all[h.name] = h.attach
	}
	return all
}

// Maps returns the names of the pinned maps.
func Maps() []string { return pinnedMaps }

// OpenWith is Open with modified map specs, to simulate another agent version.
func OpenWith(o Options, change func(*ebpf.CollectionSpec)) (*Redirector, error) {
	return harness.AsAgent(func() (*Redirector, error) {
		return open(o, func() (*ebpf.CollectionSpec, error) {
			spec, err := loadRedirect()
			if err == nil {
				change(spec)
			}
			return spec, err
		})
	})
}

// SetNext sets the number that is used next.
func (r *Redirector) SetNext(address uint32) { r.numbers.Next = address }

// First and Last are the lowest and the highest number.
const (
	First = numbering.First
	Last  = numbering.Last
)

// RenewedBefore is Renew as if it had been called some time ago.
func (r *Redirector) RenewedBefore(ago time.Duration) error { return r.renewAt(-ago) }

// Exit makes the programs behave as if this process had exited.
func (r *Redirector) Exit() error { return r.maps[redirectMapPresence].Delete(uint32(0)) }

// KeepPlaintextSidecars is the step of [Uninstall] that selects the sidecars that keep the programs.
var KeepPlaintextSidecars = keepPlaintextSidecars
