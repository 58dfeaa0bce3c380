package endpoints

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// readyTogether is how long before the last ready pod another pod may have become unready, and still keep its calls.
	// Probes of different pods notice a common cause at different times.
	readyTogether = 30 * time.Second
	// handover is the longest time for which a former leader is taken to stay ready beside its successor. With the default
	// settings, a probe notices a change within 30 seconds.
	handover = time.Minute
)

// LastReady remembers the pods of a Service port that were last ready together. kube-proxy refuses new connections while a
// Service has no endpoint, but those that are open keep working, even after the Service is deleted. The zero value
// remembers nothing.
type LastReady struct {
	service     nodecache.Name
	pods        map[string]*readyPod // by [Endpoint.ID]
	isSplit     bool
	hasAffinity bool
	keptSince   time.Time // zero while a pod is ready
}

// readyPod is an endpoint that is ready, or was.
type readyPod struct {
	Endpoint
	since time.Time // zero if it was ready from the start
	until time.Time // zero while it is ready
}

// Refusal is for a sidecar that accepts new connections although their destination has no endpoints, as on port 15001 or
// with a route. Their calls must not reach the pods that older connections keep. The zero value refuses nothing.
type Refusal struct {
	// SinceUnixMilli is when the destination lost its last endpoint.
	SinceUnixMilli int64
	// Reason is the status message.
	Reason string
}

// HasPods reports whether the last update has found a pod that open connections can use.
func (l *LastReady) HasPods() bool { return len(l.pods) > 0 }

// IsKeeping reports whether there are pods, but none is ready.
func (l *LastReady) IsKeeping() bool { return l.HasPods() && !l.keptSince.IsZero() }

// IsSplit reports whether the pods served different gRPC services when they were last ready.
func (l *LastReady) IsSplit() bool { return l.isSplit }

// KeepOpenConnections records a target's ready pods. If it has none, and its calls do not wait for one, the pods that
// were last ready together become its candidates, for as long as they run. isShared is set if the target gets the calls of
// all gRPC services, which pods with different services cannot share. It reports whether the pods have changed.
func (r *Resolver) KeepOpenConnections(l *LastReady, t *Target, isShared bool, now time.Time) (hasChanged bool) {
	isOtherService := t.Service != (nodecache.Name{}) && t.Service != l.service
	if t.OnePod || isOtherService { // the address has a new owner
		hasChanged = l.HasPods()
		*l = LastReady{service: t.Service}
	}
	if t.OnePod {
		return hasChanged
	}
	hasReady, hasMoved := l.record(t.Candidates, now)
	hasChanged = hasChanged || hasMoved
	if hasReady {
		wasSplit, hadAffinity := l.isSplit, l.hasAffinity
		l.hasAffinity = t.view != nil && t.view.ClientIP
		_, l.isSplit = t.Candidates.Profile()
		l.keptSince = time.Time{}
		return hasChanged || l.isSplit != wasSplit || l.hasAffinity != hadAffinity
	}
	if l.keptSince.IsZero() {
		l.keptSince = now
	}
	var kept Candidates
	for _, id := range slices.Sorted(maps.Keys(l.pods)) {
		c, isRunning := r.findRunning(l.pods[id].Endpoint, t.Candidates)
		if !isRunning {
			delete(l.pods, id)
			hasChanged = true
			continue
		}
		kept = append(kept, c)
		t.Subjects = append(t.Subjects, Subject{Owner: c.Pod.Owner})
	}
	// If a pod is ready on another node, new connections are not refused, and would reach the kept pods too.
	canServe := len(kept) > 0 && (!isShared || !l.isSplit)
	if canServe && !t.Candidates.anyReady() && !r.waitsForReady(t) {
		t.Refusal = Refusal{SinceUnixMilli: l.keptSince.UnixMilli(), Reason: r.WhyNone(t)}
		t.Candidates = kept
		t.IsUnready = true
		t.keepsAffinity = l.hasAffinity && t.view == nil
		t.Reason = ""
	}
	return hasChanged
}

// KeptPolicy returns the traffic policy of the pods that open connections keep, or nil. Their Service may no longer tell.
func (t *Target) KeptPolicy() *nodecache.Policy {
	if !t.IsUnready || t.Candidates[0].owner == nil {
		return nil
	}
	return t.Candidates[0].owner.Policy
}

// record updates the times of the pods. It reports whether any is ready, and whether the readiness of any has changed.
func (l *LastReady) record(cs Candidates, now time.Time) (hasReady, hasChanged bool) {
	since := now
	if l.pods == nil {
		l.pods = map[string]*readyPod{}
		since = time.Time{}
	}
	isReady := map[string]bool{}
	for i := range cs {
		c := &cs[i]
		if c.NotCalled != "" {
			continue
		}
		isReady[c.ID()] = true
		if p := l.pods[c.ID()]; p == nil || !p.until.IsZero() {
			l.pods[c.ID()] = &readyPod{since: since}
			hasChanged = true
		}
		l.pods[c.ID()].Endpoint = c.Endpoint
	}
	var justEnded []*readyPod
	for id, p := range l.pods {
		if !isReady[id] && p.until.IsZero() {
			p.until = now
			justEnded = append(justEnded, p)
		}
	}
	switch {
	case len(isReady) > 0:
		maps.DeleteFunc(l.pods, func(id string, p *readyPod) bool { return !isReady[id] && now.Sub(p.until) > readyTogether })
	case len(justEnded) > 0:
		l.keepCompanionsOf(justEnded, now)
	}
	return len(isReady) > 0, hasChanged || len(justEnded) > 0
}

// keepCompanionsOf forgets the pods that were not ready together with the last ones. That includes a former leader, which
// was ready beside its successor only during the handover.
func (l *LastReady) keepCompanionsOf(last []*readyPod, now time.Time) {
	oldest := slices.MinFunc(last, func(a, b *readyPod) int { return a.since.Compare(b.since) })
	maps.DeleteFunc(l.pods, func(_ string, p *readyPod) bool {
		isLast := p.until.Equal(now)
		isCompanion := now.Sub(p.until) <= readyTogether && p.until.Sub(oldest.since) > handover
		return !isLast && !isCompanion
	})
}

// findRunning returns the candidate for an endpoint that was ready, as if it were serving, and whether it still runs. An
// endpoint without a pod runs for as long as it is listed.
func (r *Resolver) findRunning(e Endpoint, listed Candidates) (c Candidate, isRunning bool) {
	pod, isKnown := r.dir.AnyPodView(e.Pod.UID)
	if !isKnown {
		i := slices.IndexFunc(listed, func(c Candidate) bool { return c.ID() == e.ID() && c.NotCalled == EndpointNotReady })
		if i < 0 {
			return Candidate{}, false
		}
		c = listed[i]
		c.NotCalled = ""
		c.State = nodecache.Serving
		return c, !c.NodeLost
	}
	e.Pod = pod.Pod
	e.State = nodecache.Serving
	isStarted := pod.Reason == "" || pod.Reason == nodecache.ReasonNotReady
	isReachable := pod.NodeState != nodecache.NodeLost && r.stillHas(pod, e.Addr.Addr())
	return Candidate{Endpoint: e, podView: pod, owner: r.Owner(pod.Owner)}, isStarted && isReachable && !pod.IsTerminating()
}

// stillHas reports whether no other pod has taken over an address of a pod.
func (r *Resolver) stillHas(pod nodecache.PodView, addr netip.Addr) bool {
	at, isTaken := r.dir.PodViewAt(addr)
	return !isTaken || at.UID == pod.UID
}
