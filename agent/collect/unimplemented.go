package collect

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// minUnimplementedDelay is the initial backoff between verifications triggered by UNIMPLEMENTED. It doubles up to
	// maxUnimplementedDelay, and resets when a verification finds that the owner's services changed.
	minUnimplementedDelay = 10 * time.Minute
	maxUnimplementedDelay = 24 * time.Hour

	// Rate limit for these verifications across all owners: a burst of maxUnimplemented, then one per
	// unimplementedInterval.
	maxUnimplemented      = 16
	unimplementedInterval = 5 * time.Second
)

// ReportUnimplemented reports that a pod returned UNIMPLEMENTED for a call to a gRPC service. If the pod is known to
// serve that service on the port, its owner is verified, starting with this pod.
//
// The report may be wrong or forged, so it has no other effect and triggers at most one verification per owner every 10
// minutes. ReportUnimplemented does not block, and may be called for every such call.
func (c *Collector) ReportUnimplemented(p *nodecache.Pod, port uint16, service string) {
	c.mu.Lock()
	isRunning := c.ctx != nil && c.ctx.Err() == nil
	isDue := isRunning && c.isUnimplementedDueLocked(p.Owner, time.Now())
	c.mu.Unlock()
	if !isDue {
		return
	}
	o := c.dir.Owner(p.Owner)
	if o == nil || o.Info == nil || !o.Knowledge.IsFinal() || !slices.Contains(o.ServicesOn(p, port), service) || len(c.collectablePods(o, c.onlyNode)) == 0 {
		return
	}
	now := time.Now()
	c.mu.Lock()
	isDue = c.isUnimplementedDueLocked(p.Owner, now) && c.unimplemented.AllowN(now, 1)
	if isDue {
		state := c.ownerLocked(p.Owner)
		state.forced, state.suspect = true, p.UID
		state.nextUnimplemented = now.Add(backoff.After(state.unimplemented, minUnimplementedDelay, maxUnimplementedDelay))
		state.unimplemented++
	}
	c.mu.Unlock()
	if isDue {
		c.log.Info("pod returned UNIMPLEMENTED; rediscovering its services",
			"owner", o.Key.String(), "name", o.Name, "pod", p.String(), "service", service)
		c.scheduleCollect(p.Owner, schedule.Normal)
	}
}

// isUnimplementedDueLocked reports whether a call may cause a verification of the owner. c.mu must be held.
func (c *Collector) isUnimplementedDueLocked(key nodecache.OwnerKey, now time.Time) bool {
	if f := c.failed[key]; f != nil && now.Before(f.next) {
		return false // the server may be overloaded
	}
	state := c.owners[key]
	return state == nil || !now.Before(state.nextUnimplemented)
}

// resetUnimplemented resets the backoff between verifications triggered by UNIMPLEMENTED.
func (c *Collector) resetUnimplemented(key nodecache.OwnerKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ownerLocked(key).unimplemented = 0
}
