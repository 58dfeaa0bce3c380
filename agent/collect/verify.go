package collect

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// verifyInterval is how long a result is trusted before another pod is queried.
	verifyInterval = time.Hour
	// minVerifyRetry is the minimum backoff after a failed verification. The known services remain in effect.
	minVerifyRetry = 20 * time.Minute
)

// nextVerificationLocked returns when an owner with known services is due for verification. It is due immediately if
// any pod runs images that were never queried. c.mu must be held.
func (c *Collector) nextVerificationLocked(o *nodecache.Owner, pods []nodecache.PodView, now time.Time) time.Time {
	state := c.ownerLocked(o.Key)
	if state.nextVerification.IsZero() {
		state.nextVerification = o.Info.Collected.Add(jitter(verifyInterval))
		if state.nextVerification.Before(now) {
			// Spread the load: many owners are overdue after a restart or the first sync with peers.
			state.nextVerification = now.Add(rand.N(verifyInterval))
		}
	}
	if len(PodsWithNewImages(o.Info, pods)) == 0 {
		return state.nextVerification
	}
	if f := c.failed[o.Key]; f != nil && f.next.Before(state.nextVerification) {
		return f.next
	} else if f != nil {
		return state.nextVerification
	}
	return now
}

// PodsWithNewImages returns the pods whose images have not been queried yet. Once an owner has [nodecache.MaxVariants]
// known images, it returns none, and the remaining pods are assumed to match the default.
func PodsWithNewImages(info *nodecache.Info, pods []nodecache.PodView) []nodecache.PodView {
	if len(info.Images) == 0 {
		return nil // the images of the queried pods are not known
	}
	known := slices.Clone(info.Images)
	for _, v := range info.Variants {
		if v.Pod == "" {
			known = append(known, v.Images)
		}
	}
	if len(known) >= nodecache.MaxVariants {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(pods), func(p nodecache.PodView) bool {
		return p.Images == "" || slices.Contains(known, p.Images)
	})
}

// sortForVerify sorts pods into query order: a pod that returned UNIMPLEMENTED first, then pods not yet queried in this
// round, pods on this node, and finally by name.
func (c *Collector) sortForVerify(key nodecache.OwnerKey, pods []nodecache.PodView) []nodecache.PodView {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.ownerLocked(key)
	state.queried = onlyOf(pods, state.queried)
	if !slices.ContainsFunc(pods, func(p nodecache.PodView) bool { return !state.queried[p.UID] }) {
		state.queried = map[string]bool{state.lastQueried: true}
	}
	rank := func(p nodecache.PodView) int {
		n := 0
		if state.queried[p.UID] {
			n += 2
		}
		if p.Node != c.node {
			n++
		}
		if p.UID == state.suspect {
			n = -1
		}
		return n
	}
	slices.SortStableFunc(pods, func(a, b nodecache.PodView) int { return cmp.Compare(rank(a), rank(b)) })
	return pods
}

// onlyOf returns the UIDs in a set that belong to the pods.
func onlyOf(pods []nodecache.PodView, uids map[string]bool) map[string]bool {
	kept := map[string]bool{}
	for _, p := range pods {
		if uids[p.UID] {
			kept[p.UID] = true
		}
	}
	return kept
}

func (c *Collector) recordQueried(key nodecache.OwnerKey, a attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.ownerLocked(key)
	for _, uid := range a.queried {
		state.queried[uid], state.lastQueried = true, uid
		if state.suspect == uid {
			state.suspect = ""
		}
	}
}

func (c *Collector) setNextVerification(key nodecache.OwnerKey, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ownerLocked(key).nextVerification = at
}

// verify requeries a pod of an owner with known services. If the pod lacks one of them, verify queries a second pod
// with the same images. A failure leaves the known services unchanged.
func (c *Collector) verify(ctx context.Context, o *nodecache.Owner, pods []nodecache.PodView, forced bool) Report {
	now := time.Now()
	c.mu.Lock()
	due := c.nextVerificationLocked(o, pods, now)
	c.mu.Unlock()
	if now.Before(due) && !forced {
		return Report{}
	}
	c.logBegin(o)
	candidates := PodsWithNewImages(o.Info, pods)
	if len(candidates) == 0 {
		candidates = pods
	}
	a := c.queryPods(ctx, o.Key, c.sortForVerify(o.Key, candidates))
	c.recordQueried(o.Key, a)
	switch {
	case a.info != nil:
	case ctx.Err() != nil:
		return Report{Result: resultAbandoned}
	case a.failure == nil:
		c.setNextVerification(o.Key, now.Add(retryDelays[0]))
		return Report{Result: resultStaleTarget}
	default:
		f := c.recordFailure(o, pods, a)
		next := now.Add(jitter(minVerifyRetry))
		if f.next.After(next) {
			next = f.next
		}
		c.setNextVerification(o.Key, next)
		return Report{Result: resultFailed, Detail: f.reason}
	}
	first, second := podPorts{a.pod, a.info.Ports}, (*podPorts)(nil)
	if lacksKnownService(o.Info, first) {
		others := slices.DeleteFunc(slices.Clone(pods), func(p nodecache.PodView) bool {
			return p.UID == a.pod.UID || p.Images != a.pod.Images
		})
		b := c.queryPods(ctx, o.Key, c.sortForVerify(o.Key, others))
		c.recordQueried(o.Key, b)
		if b.info != nil {
			second = &podPorts{b.pod, b.info.Ports}
		}
	}
	return c.commitRevision(o, first, second, a.info)
}

// commitRevision commits the verification results from one or two of an owner's pods.
func (c *Collector) commitRevision(o *nodecache.Owner, first podPorts, second *podPorts, answer *nodecache.Info) Report {
	key := o.Key
	o, info := c.updateInfo(o, func(o *nodecache.Owner) *nodecache.Info {
		if o.Info == nil {
			return nil
		}
		return reviseInfo(o, first, second, answer.Collected)
	})
	if info == nil {
		return c.staleReport(key)
	}
	if len(info.Variants) > 0 && len(o.Info.Variants) == 0 {
		c.log.Warn("pods of one revision serve different gRPC services", "owner", o.Key.String(), "name", o.Name,
			"pod", first.pod.String(), "images", first.pod.Images)
	}
	if now := c.dir.Owner(o.Key); now != nil && !slices.Equal(o.Services(), now.Services()) {
		c.log.Info("services changed", "owner", o.Key.String(), "name", o.Name, "pod", first.pod.String(),
			"before", o.Services(), "now", now.Services())
		c.resetUnimplemented(o.Key)
	}
	return c.recordSuccess(o, answer)
}

// updateInfo commits the info that update derives from the owner's current view, and returns both. It returns nil if
// update does, or if the owner's generation has ended.
func (c *Collector) updateInfo(o *nodecache.Owner, update func(*nodecache.Owner) *nodecache.Info) (
	before *nodecache.Owner, info *nodecache.Info,
) {
	r := nodecache.Reservation{Key: o.Key, Generation: o.Generation}
	for range 3 { // another agent's result may change the info concurrently
		if before = c.dir.Owner(r.Key); before == nil || before.Generation != r.Generation {
			break
		}
		if info = update(before); info == nil {
			break
		}
		if err := c.dir.CommitIfUnchanged(r, before.Info, info); err == nil {
			return before, info
		} else if !errors.Is(err, nodecache.ErrChanged) {
			break
		}
	}
	return nil, nil
}
