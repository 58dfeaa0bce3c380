package collect

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/nodecache"
)

// retryDelays is the backoff schedule for an owner's failures. The last delay repeats.
var retryDelays = [...]time.Duration{time.Second, 5 * time.Second, 30 * time.Second, 5 * time.Minute}

const (
	// maxUnconnectedDelay limits the backoff if no connection was established, which costs the server nothing.
	maxUnconnectedDelay = time.Minute

	// The backoff after a suspected overload doubles each time.
	minOverloadDelay = 10 * time.Minute
	maxOverloadDelay = 160 * time.Minute

	// maxHungTime is how long clients keep the clusters of a server that accepts connections but does not respond. One
	// more collection runs within that time or right after it.
	maxHungTime = minOverloadDelay
)

// jitter adds up to 20%, so that agents do not retry simultaneously.
func jitter(d time.Duration) time.Duration { return wait.Jitter(d, 0.2) }

// failures tracks an owner's failed collections since its last success. Collector.mu protects it. Only the owner's job
// modifies it, so that job may read it without the lock.
type failures struct {
	firstAt    time.Time
	retries    int    // failures without a sign of overload
	overloads  int    // failures for which [Failure.isOverload] is true
	unanswered bool   // the last server accepted the connection but did not respond
	reason     string // reason for the last failure
	next       time.Time
	latest     FailedAttempt   // has only the class if restored from a checkpoint
	queried    map[string]bool // pod UIDs; cleared once every pod has been tried
	eligible   map[string]bool // UIDs of the pods that were eligible in the last collection
	unsure     map[uint16]bool // ports whose result needs to be confirmed
}

// FailedAttempt describes a failed collection.
type FailedAttempt struct {
	Failure
	At   time.Time // when the attempt ended
	Pods []string  // the UIDs of the queried pods
}

// LastFailure returns the owner's last collection if it failed. It returns false if that collection succeeded or this
// collector has not run one.
func (c *Collector) LastFailure(key nodecache.OwnerKey) (FailedAttempt, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.failed[key]
	if f == nil || f.latest.At.IsZero() {
		return FailedAttempt{}, false
	}
	return f.latest, true
}

// failuresOf returns the owner's failures, or nil if there are none.
func (c *Collector) failuresOf(key nodecache.OwnerKey) *failures {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed[key]
}

// isHung reports whether the server accepts connections without responding, and has done so for less than maxHungTime.
func (f *failures) isHung(now time.Time) bool {
	return f.unanswered && now.Sub(f.firstAt) < maxHungTime
}

// hasNewPod reports whether a pod has become eligible since the last collection and may be queried despite the backoff.
func (f *failures) hasNewPod(pods []nodecache.PodView) bool {
	return f != nil && f.overloads == 0 && f.latest.Class != Limited &&
		slices.ContainsFunc(pods, func(p nodecache.PodView) bool { return !f.eligible[p.UID] })
}

// recordFailure records a failed attempt and computes the time of the next one.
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
		f.next = now.Add(jitter(backoff.After(f.overloads, minOverloadDelay, maxOverloadDelay)))
		f.overloads++
	} else {
		delay := retryDelays[min(f.retries, len(retryDelays)-1)]
		if a.failure.Class == Refused || a.failure.Class == Unreachable {
			delay = min(delay, maxUnconnectedDelay)
		}
		f.next = now.Add(jitter(delay))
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
	f.queried = onlyOf(pods, f.queried)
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
		c.log.Info("service discovery failed; will retry", "owner", o.Key.String(), "name", o.Name,
			"reason", f.reason, "next", f.next.Sub(now).Round(time.Millisecond))
	}
	return f
}

// minSilences is how many consecutive silent connections a failure reports. A server that has just started often misses
// the first deadline.
const minSilences = 2

// recordSilence updates a port's count of consecutive connections that were accepted but received no response. err is
// the result of a query whose connection was accepted.
func (c *Collector) recordSilence(p ownerPort, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f, ok := errors.AsType[*Failure](err); !ok || f.Class != Silent {
		delete(c.silences[p.owner], p.port)
		return
	}
	if c.silences[p.owner] == nil {
		c.silences[p.owner] = map[uint16]int{}
	}
	c.silences[p.owner][p.port]++
	c.pastChanges.Add(1)
}

// silentPorts returns the owner's ports that were silent on at least their last n connections, sorted.
func (c *Collector) silentPorts(key nodecache.OwnerKey, n int) (ports []uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for port, count := range c.silences[key] {
		if count >= n {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return ports
}
