package kernel

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// securityWatch follows the certificates and policies that decide whether a connection can be tunneled.
type securityWatch struct {
	policies         *authz.Set
	policiesChanged  <-chan struct{} // nil before the first update
	uncertifiedSince time.Time
	snapshot         authz.Snapshot
}

// update passes any change to the destinations.
func (w *securityWatch) update(d *resources.Destinations, uncertifiedSince time.Time) {
	affectsAll := w.policiesChanged == nil || !uncertifiedSince.Equal(w.uncertifiedSince)
	if !affectsAll && !notify.IsClosed(w.policiesChanged) {
		return
	}
	before := w.snapshot
	w.policiesChanged, w.uncertifiedSince = w.policies.Changed(), uncertifiedSince
	if w.snapshot = w.policies.Snapshot(); !affectsAll && before != nil {
		d.ReloadPods(w.snapshot.Differences(before))
		return
	}
	d.SetSecurity(uncertifiedSince, func(pod *nodecache.Pod) bool {
		return w.snapshot == nil || w.snapshot[pod.Namespace].OfPod(pod).HasMethodRules()
	})
}

// markUncertified tells the kernel which permissive sidecars have no certificate, and therefore cannot open tunnels.
func (r *Redirection) markUncertified(p *publish.Publisher) {
	for name, caller := range p.TLSCallers() {
		var err error
		r.mu.Lock()
		if pod, ok := r.pods[name]; ok && pod.sidecar.Uncertified != (caller == resources.UncertifiedCaller) {
			pod.sidecar.Uncertified = !pod.sidecar.Uncertified
			r.pods[name] = pod
			err = r.allowLocked(name, pod)
		}
		r.mu.Unlock()
		r.logNotAllowed(name, err)
	}
}
