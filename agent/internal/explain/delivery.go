//go:build linux

package explain

import (
	"time"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// ackTime is how long a sidecar on a busy node may take to acknowledge a resource.
const ackTime = 2 * time.Second

// isBackendInFlight reports whether a route's backend is queued for a sidecar that requests its clusters on demand, or
// has just been sent. Its calls wait for the backend, and do not fail.
func (c *call) isBackendInFlight(id xds.ID, h *ads.Holding) bool {
	isOverdue := !h.Since.IsZero() && time.Since(h.Since) >= ackTime
	isInFlight := (h.State == ads.Sent || h.State == ads.Waiting) && !isOverdue
	return isInFlight && c.mode.OnDemand() && resources.IsRouteBackend(id.Name)
}
