package collect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/nodecache"
)

// ownerState is the collector's state for an owner that has pods. Collector.mu protects it.
type ownerState struct {
	timer            *time.Timer         // calls scheduleCollect when the owner is due; nil until needed
	nextVerification time.Time           // zero until scheduled
	queried          map[string]bool     // UIDs of the pods queried in the current round
	lastQueried      string              // the UID of the pod queried last
	followUps        map[uint16]followUp // by port

	forced     bool   // the next job must query pods regardless of cached results
	forcedDone int    // number of forced jobs that have finished
	report     Report // from the last job that had a result

	suspect           string    // UID of the pod to query next after ReportUnimplemented, or empty
	unimplemented     int       // verifications caused by UNIMPLEMENTED since the services last changed
	nextUnimplemented time.Time // earliest time for the next such verification
	nextServed        time.Time // earliest time for the next collection that ReportServed triggers
}

func (o *ownerState) stopTimer() {
	if o.timer != nil {
		o.timer.Stop()
	}
}

// ownerLocked returns the state of the owner. c.mu must be held.
func (c *Collector) ownerLocked(key nodecache.OwnerKey) *ownerState {
	o := c.owners[key]
	if o == nil {
		o = &ownerState{queried: map[string]bool{}, followUps: map[uint16]followUp{}}
		c.owners[key] = o
	}
	return o
}

// collectablePods returns the pods on the node that may be queried. An empty node means all nodes.
func (c *Collector) collectablePods(o *nodecache.Owner, node string) []nodecache.PodView {
	var pods []nodecache.PodView
	for _, p := range o.Pods {
		if p.WhyNotCollectable(node) == "" && !c.isRefusedBy(p) {
			pods = append(pods, p)
		}
	}
	return pods
}

// isRefusedBy reports whether strict mode blocks this agent from one of the pod's ports. A collection needs all ports,
// and a strict pod accepts plaintext only from its own node.
func (c *Collector) isRefusedBy(p nodecache.PodView) bool {
	return p.RequiresTLS() && p.Node != c.node && slices.ContainsFunc(p.DialPorts(), p.RefusesPlaintext)
}

// eligiblePods returns the pods that this agent may query. It returns none if another agent collects the owner, unless
// forced is set. c.mu must not be held.
func (c *Collector) eligiblePods(o *nodecache.Owner, forced bool) (pods []nodecache.PodView) {
	place := AnyNode
	if c.placement != nil {
		place = c.placement.Place(o)
	}
	if place == OwnNode {
		pods = c.collectablePods(o, c.node)
	}
	if place == AnyNode || forced && len(pods) == 0 {
		pods = c.collectablePods(o, c.onlyNode)
	}
	return pods
}

// scheduleCollect submits a job if the owner needs one, raises the priority of a queued job, or sets the timer for a
// later job. It is called after every relevant change. The owner is read before the lock is acquired, so the job may
// turn out to be unnecessary; the job rechecks before it dials.
func (c *Collector) scheduleCollect(key nodecache.OwnerKey, p schedule.Priority) {
	c.mu.Lock()
	forced := c.owners[key] != nil && c.owners[key].forced
	c.mu.Unlock()
	var o *nodecache.Owner
	var pods []nodecache.PodView
	// Most changed owners have no pod that may be queried. IsCollectable is cheaper than Owner.
	exists, collectable := c.dir.IsCollectable(key, c.onlyNode)
	if collectable {
		if o = c.dir.Owner(key); o != nil {
			pods = c.eligiblePods(o, forced)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil || c.ctx.Err() != nil {
		return
	}
	if j := c.jobs[key]; j != nil {
		if j.Err() == nil {
			j.Raise(p)
			return
		}
		delete(c.jobs, key) // the queue was full
	}
	if exists && !collectable {
		return
	}
	if o == nil || len(o.Pods) == 0 {
		if state := c.owners[key]; state != nil {
			state.stopTimer()
			delete(c.owners, key)
		}
		return
	}
	if len(pods) == 0 {
		return
	}
	now := time.Now()
	var due time.Time // zero means now
	switch {
	case o.Knowledge == nodecache.Unknown, forced:
	case o.Knowledge == nodecache.Failed:
		if !c.failed[key].hasNewPod(pods) {
			due = o.NextTry
		}
	case o.Knowledge.IsFinal() && o.Info != nil:
		due = c.nextVerificationLocked(o, pods, now)
		if next, ok := c.nextFollowUpLocked(o, pods); ok && next.Before(due) {
			due = next
		}
	case o.Knowledge.IsFinal():
		var ok bool
		if due, ok = c.nextFollowUpLocked(o, pods); !ok {
			return
		}
	default:
		return
	}
	if wait := due.Sub(now); wait > 0 {
		state := c.ownerLocked(key)
		if state.timer == nil {
			state.timer = time.AfterFunc(wait, func() { c.scheduleCollect(key, schedule.Normal) })
		} else {
			state.timer.Reset(wait)
		}
		return
	}
	c.jobs[key] = c.scheduler.Submit(schedule.Collect, p, o.Workload.Namespace, func(ctx context.Context) { c.runJob(ctx, key) })
}

// Job results, as labeled in the metric. A job with nothing to do has no result.
const (
	resultKnown       = "known"
	resultNone        = "none"
	resultFailed      = "failed"
	resultStale       = "stale"        // the owner was deleted during the job
	resultStaleTarget = "stale-target" // the pods were deleted or moved during the job
	resultAbandoned   = "abandoned"    // the agent is stopping
)

// runJob runs the collection job for one owner.
func (c *Collector) runJob(ctx context.Context, key nodecache.OwnerKey) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()

	c.metrics.inFlight.Inc()
	c.mu.Lock()
	state := c.ownerLocked(key)
	forced := state.forced
	state.forced = false
	c.mu.Unlock()
	var report Report
	o := c.dir.Owner(key)
	if o != nil {
		report = c.collectOwner(ctx, o, forced)
	}
	c.metrics.inFlight.Dec()
	if report.Result != "" {
		c.metrics.collects.WithLabelValues(report.Result).Inc()
		if c.decisions != nil {
			detail := report.Detail
			if detail == "" && report.Pod != "" {
				detail = "from pod " + report.Pod
			}
			c.decisions.CollectEnded(o, report.Result, detail)
		}
	}

	c.mu.Lock()
	delete(c.jobs, key)
	if report.Result != "" {
		state := c.ownerLocked(key)
		state.report = report
		if forced {
			state.forcedDone++
		}
	}
	c.mu.Unlock()
	c.scheduleCollect(key, schedule.Normal) // pick up changes made during the job
}

// collectOwner queries the owner's pods and commits the result to the directory. A forced collection ignores the
// backoff.
func (c *Collector) collectOwner(ctx context.Context, o *nodecache.Owner, forced bool) Report {
	if ctx.Err() != nil {
		return Report{Result: resultAbandoned}
	}
	pods := c.eligiblePods(o, forced)
	if len(pods) == 0 {
		return Report{}
	}
	if o.Knowledge.IsFinal() {
		report := c.followUp(ctx, o, pods, forced)
		if o.Info == nil || report.Result != "" && !forced {
			return report
		}
		return c.verify(ctx, o, pods, forced)
	}
	if o.Knowledge != nodecache.Unknown && o.Knowledge != nodecache.Failed {
		return Report{}
	}
	r, err := c.dir.Begin(o.Key)
	if errors.Is(err, nodecache.ErrBusy) {
		return Report{}
	} else if err != nil {
		return c.staleReport(o.Key)
	}
	if c.dir.CollectResult(o.Key).Info != o.Info {
		// Another agent's result arrived before Begin. A local failure must not overwrite it.
		_ = c.dir.Abandon(r)
		return Report{}
	}
	if f := c.failuresOf(o.Key); f != nil && f.overloads > 0 && time.Now().Before(f.next) && !forced {
		return c.commitFailure(r, f) // the owner was recreated, and its server may be overloaded
	}

	c.logBegin(o)
	a := c.queryPods(ctx, o.Key, c.sortForCollect(o.Key, pods))
	c.recordQueried(o.Key, a)
	switch {
	case a.info != nil:
		a.info.Silent = c.silentPorts(o.Key, 1)
		if c.dir.Commit(r, a.info) != nil {
			return c.staleReport(o.Key)
		}
		return c.recordSuccess(o, a.info)
	case ctx.Err() != nil:
		_ = c.dir.Abandon(r)
		return Report{Result: resultAbandoned}
	case a.failure == nil:
		if c.dir.Abandon(r) != nil {
			return c.staleReport(o.Key)
		}
		return Report{Result: resultStaleTarget}
	}
	return c.commitFailure(r, c.recordFailure(o, pods, a))
}

func (c *Collector) logBegin(o *nodecache.Owner) {
	if c.decisions != nil {
		c.decisions.CollectBegun(o)
	}
}

func (c *Collector) staleReport(key nodecache.OwnerKey) Report {
	c.metrics.stale.Inc()
	c.log.Debug("revision was deleted during service discovery", "owner", key.String())
	return Report{Result: resultStale}
}

func (c *Collector) commitFailure(r nodecache.Reservation, f *failures) Report {
	failure := nodecache.Failure{
		Reason: f.reason,
		Next:   f.next,
		Hung:   f.isHung(time.Now()),
		Silent: nodecache.NewPortSet(c.silentPorts(r.Key, minSilences)...),
	}
	if c.dir.FailWith(r, failure) != nil {
		return c.staleReport(r.Key)
	}
	return Report{Result: resultFailed, Detail: f.reason}
}

func countServices(info *nodecache.Info) (n int) {
	for _, p := range info.Ports {
		n += len(p.Services)
	}
	return n
}

func reportOf(info *nodecache.Info) Report {
	report := Report{Result: resultNone, Pod: info.Pod, Detail: info.Reason()}
	if countServices(info) > 0 {
		report.Result = resultKnown
	}
	return report
}

// recordSuccess clears the owner's failures and schedules the next verification.
func (c *Collector) recordSuccess(o *nodecache.Owner, info *nodecache.Info) Report {
	report := reportOf(info)
	c.mu.Lock()
	failed := c.failed[o.Key] != nil
	delete(c.failed, o.Key)
	c.ownerLocked(o.Key).nextVerification = time.Now().Add(jitter(verifyInterval))
	c.mu.Unlock()
	log, msg := c.log.Debug, "discovered services"
	if failed {
		c.pastChanges.Add(1)
		log, msg = c.log.Info, "discovered services after earlier failures"
	}
	log(msg, "owner", o.Key.String(), "name", o.Name, "pod", info.Pod, "services", countServices(info), "reason", report.Detail)
	return report
}

// removeExpired reschedules owners whose job was dropped from the full queue, and removes expired failures and
// connection times.
func (c *Collector) removeExpired(now time.Time) {
	var dropped []nodecache.OwnerKey
	c.mu.Lock()
	for key, j := range c.jobs {
		if j.Err() != nil {
			dropped = append(dropped, key)
		}
	}
	for key, f := range c.failed {
		if now.Sub(f.next) > connectionWindow {
			delete(c.failed, key)
		}
	}
	c.connections.removeExpired(now)
	for key, silences := range c.silences {
		if len(silences) == 0 || c.owners[key] == nil && c.failed[key] == nil && !c.connections.hasAny(key, silences) {
			delete(c.silences, key)
		}
	}
	c.mu.Unlock()
	c.Consider(dropped...)
}
