package kernel

import (
	"context"
	"net/netip"
	"sync/atomic"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/bpf/origin"
	"github.com/fingerpost/fingerpost/internal/health"
)

// Origins finds the network namespaces of sidecars that use xDS over TLS, which [Redirection] needs. A nil Origins
// finds nothing. All methods except Run and Close are safe for concurrent use.
type Origins struct {
	// Set at creation, read-only.
	o         Options
	open      func() (*origin.Recorder, error)
	recovered chan struct{} // see Recovered

	recorder atomic.Pointer[origin.Recorder] // nil until opening succeeds
	err      atomic.Pointer[error]           // result of the last attempt to open the recorder
}

// NewOrigins starts to record the origins of connections to a port of this node.
func NewOrigins(o Options, port uint16) *Origins {
	return newOrigins(o, func() (*origin.Recorder, error) { return origin.Open(o.Cgroup, port) })
}

func newOrigins(o Options, open func() (*origin.Recorder, error)) *Origins {
	r := &Origins{o: o, open: open, recovered: make(chan struct{})}
	if !r.tryOpen() {
		o.Logger.Warn("cannot redirect connections of pods that use xDS over TLS",
			"part", health.TLSClients, "error", r.failure())
	}
	return r
}

// tryOpen reports whether origins are now recorded.
func (r *Origins) tryOpen() bool {
	recorder, err := r.open()
	r.recorder.Store(recorder)
	r.err.Store(&err)
	return err == nil
}

// Run retries a recorder that failed to open, until that succeeds or ctx is canceled.
func (r *Origins) Run(ctx context.Context) {
	if r.failure() != nil && retryUntil(ctx, r.tryOpen) {
		r.o.Logger.Info("redirection enabled for pods that use xDS over TLS", "part", health.TLSClients)
		close(r.recovered)
	}
}

// Recovered returns a channel that is closed when a retry has succeeded. The origins of earlier connections remain
// unknown, so their clients must reconnect.
func (r *Origins) Recovered() <-chan struct{} {
	if r == nil {
		return nil
	}
	return r.recovered
}

// Of returns the origin of the connection with the given remote address.
func (r *Origins) Of(remote netip.AddrPort) (identity.Origin, bool) {
	if r == nil {
		return identity.Origin{}, false
	}
	return r.recorder.Load().Of(remote)
}

// failure returns why origins are not recorded, or nil.
func (r *Origins) failure() error {
	if r == nil {
		return nil
	}
	return *r.err.Load()
}

// Close stops recording. Call it after Run has returned.
func (r *Origins) Close() {
	if r != nil {
		r.recorder.Load().Close()
	}
}
