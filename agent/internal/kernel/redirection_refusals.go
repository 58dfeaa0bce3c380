package kernel

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// refusalTTL is how long the kernel keeps refusing connections for an agent that hangs.
const refusalTTL = 2 * clockInterval

// renewRefusals makes the kernel refuse connections to Services without endpoints, as kube-proxy does. An agent whose
// view of the cluster is not fresh refuses nothing, because kube-proxy may know of new pods.
func (r *Redirection) renewRefusals(known *resources.Destinations, isFresh bool) {
	var list []netip.AddrPort
	if isFresh {
		list = known.Refused(time.Now())
	}
	if err := r.redirector.SetRefused(list, refusalTTL); err != nil {
		r.log.Warn("failed to refuse connections to Services without endpoints", "error", err)
	}
}

// Refuses reports whether the kernel refuses new connections to a destination, because it has no endpoints.
func (r *Redirection) Refuses(to netip.AddrPort) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.redirector != nil && r.redirector.Refuses(to)
}

// pauseDetector notices that the agent has hung. Its source then seems fresh, but has yet to read what it missed.
type pauseDetector struct{ lastRun, resumed time.Time }

// hasCaughtUp reports whether the last pause is long enough ago. It must be called every [clockInterval].
func (d *pauseDetector) hasCaughtUp(now time.Time) bool {
	if !d.lastRun.IsZero() && now.Sub(d.lastRun) > refusalTTL {
		d.resumed = now
	}
	d.lastRun = now
	return now.Sub(d.resumed) >= refusalTTL
}
