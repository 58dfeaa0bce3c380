package collect

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// retryDelays are the waits after the first failures of an owner. The last one is repeated.
var retryDelays = [...]time.Duration{time.Second, 5 * time.Second, 30 * time.Second, 5 * time.Minute}

const (
	// The wait after an overload doubles each time.
	minOverloadDelay = 10 * time.Minute
	maxOverloadDelay = 160 * time.Minute

	// maxHungTime is how long clients keep the clusters of a server that accepts
	// connections and does not answer. One more collect happens in that time or right after.
	maxHungTime = minOverloadDelay
)

// jitter adds up to a fifth, so that agents do not retry at the same moment.
func jitter(d time.Duration) time.Duration { return d + rand.N(d/5) }

// failures describes the failed collects of an owner since its last success. Collector.mu
// protects it. Only the owner's job changes it, and may read it without the lock.
type failures struct {
	firstAt    time.Time
	retries    int    // failures without a sign of overload
	overloads  int    // failures that [Failure.isOverload] reports
	unanswered bool   // the last server accepted the connection and did not answer
	reason     string // of the last failure
	next       time.Time
	latest     FailedAttempt   // restored ones have the class alone
	queried    map[string]bool // UIDs of pods; cleared when every pod had its turn
	eligible   map[string]bool // UIDs of the pods that the last collect could query
	unsure     map[uint16]bool // ports whose result needs to be confirmed
}

// FailedAttempt is a collect that failed.
type FailedAttempt struct {
	Failure
	At   time.Time // of its end
	Pods []string  // the UIDs of the queried pods
}

// LastFailure returns the last collect of the owner if it failed. It returns false if the
// collect succeeded, or if this collector made none.
func (c *Collector) LastFailure(key nodecache.OwnerKey) (FailedAttempt, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.failed[key]
	if f == nil || f.latest.At.IsZero() {
		return FailedAttempt{}, false
	}
	return f.latest, true
}

// failuresOf returns the failures of the owner, nil if there are none.
func (c *Collector) failuresOf(key nodecache.OwnerKey) *failures {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed[key]
}

// isHung reports whether the server accepts connections and does not answer, for less than
// maxHungTime.
func (f *failures) isHung(now time.Time) bool {
	return f.unanswered && now.Sub(f.firstAt) < maxHungTime
}

// hasNewPod reports whether a pod that the last collect could not query may be queried
// before the wait is over.
func (f *failures) hasNewPod(pods []nodecache.PodView) bool {
	return f != nil && f.overloads == 0 && f.latest.Class != Limited &&
		slices.ContainsFunc(pods, func(p nodecache.PodView) bool { return !f.eligible[p.UID] })
}

// recordFailure records that the attempt has failed, and decides when the next one is.
func (c *Collector) recordFailure(o *nodecache.Owner, pods []nodecache.PodView, a attempt) *failures {
	now := time.Now()
	c.mu.Lock()
	f := c.failed[o.Key]
	if f == nil {
		f = &failures{firstAt: now, queried: map[string]bool{}, unsure: map[uint16]bool{}}
		c.failed[o.Key] = f
	}
	changed := f.latest.Class != a.failure.Class
	f.reason, f.unanswered = fmt.Sprintf("port %d: %s", a.failure.Port, a.failure), a.hung
	f.latest = FailedAttempt{Failure: *a.failure, At: now, Pods: a.queried}
	if a.failure.isOverload() {
		f.next = now.Add(jitter(min(minOverloadDelay<<min(f.overloads, 10), maxOverloadDelay)))
		f.overloads++
	} else {
		f.next = now.Add(jitter(retryDelays[min(f.retries, len(retryDelays)-1)]))
		f.retries++
	}
	for _, port := range a.failedPorts {
		allowed := c.connections.nextAllowed(ownerPort{o.Key, port}, now)
		if end := f.firstAt.Add(maxHungTime); f.isHung(now) && allowed.After(end) {
			allowed = end // the owner must not be reported as hung for longer
		}
		if allowed.After(f.next) {
			f.next = allowed
		}
	}
	if !slices.ContainsFunc(a.queried, func(uid string) bool { return !f.queried[uid] }) {
		clear(f.queried)
	}
	for _, uid := range a.queried {
		f.queried[uid] = true
	}
	for _, port := range a.unsurePorts {
		f.unsure[port] = true
	}
	f.eligible = map[string]bool{}
	for _, p := range pods {
		f.eligible[p.UID] = true
	}
	c.mu.Unlock()
	c.pastChanges.Add(1)
	if changed {
		c.log.Info("collect failed and will be tried again", "owner", o.Key.String(), "name", o.Name,
			"reason", f.reason, "next", f.next.Sub(now).Round(time.Millisecond))
	}
	return f
}
