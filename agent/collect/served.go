package collect

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/nodecache"
)

// minServedDelay is the minimum time between two collections of an owner that successful calls trigger.
const minServedDelay = 10 * time.Minute

// ReportServed reports that a pod of an owner has completed a call. If the owner's collection has failed and is about to
// be retried, it is retried now, even if another agent collects the owner. A longer backoff protects the server, and stays.
//
// The report may be forged, so it triggers at most one collection per owner every 10 minutes. ReportServed does not
// block, and may be called for every report.
func (c *Collector) ReportServed(key nodecache.OwnerKey) {
	last, now := c.dir.CollectResult(key), time.Now()
	if last.Knowledge != nodecache.Failed || last.Failure.Next.Sub(now) > 2*maxUnconnectedDelay {
		return
	}
	o := c.dir.Owner(key)
	if o == nil || len(c.collectablePods(o, c.onlyNode)) == 0 {
		return
	}
	c.mu.Lock()
	state := c.ownerLocked(key)
	isDue := !now.Before(state.nextServed)
	if isDue {
		state.forced = true
		state.nextServed = now.Add(minServedDelay)
	}
	c.mu.Unlock()
	if isDue {
		c.scheduleCollect(key, schedule.Normal)
	}
}
