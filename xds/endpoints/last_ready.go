package endpoints

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// readyTogether is how long before the last ready pod another pod may have become unready, and still keep its calls.
// Probes of different pods notice a common cause at different times.
const readyTogether = 30 * time.Second

// LastReady remembers the pods of a Service port that were ready last. While no pod is ready, kube-proxy refuses new
// connections, but those that are open keep working. The zero value remembers nothing.
type LastReady struct {
	ready   []string             // by UID
	unready map[string]time.Time // when each ceased to be ready
}

// Update records the target's ready pods. If it has none, Update returns the candidates that were ready last and are
// still there, as if they were serving.
func (l *LastReady) Update(t *Target, now time.Time) (kept Candidates) {
	ready := map[string]bool{}
	for i := range t.Candidates {
		if c := &t.Candidates[i]; c.NotCalled == "" {
			ready[c.ID()] = true
		}
	}
	for _, id := range l.ready {
		if ready[id] {
			continue
		}
		if l.unready == nil {
			l.unready = map[string]time.Time{}
		}
		l.unready[id] = now
	}
	if len(l.ready) > 0 {
		maps.DeleteFunc(l.unready, func(id string, since time.Time) bool { return ready[id] || now.Sub(since) > readyTogether })
	}
	l.ready = slices.Collect(maps.Keys(ready))
	if len(ready) > 0 {
		return nil
	}
	for _, c := range t.Candidates {
		if _, wasReady := l.unready[c.ID()]; wasReady && c.onlyFailsProbe() {
			c.NotCalled, c.State = "", nodecache.Serving
			kept = append(kept, c)
		}
	}
	return kept
}

// onlyFailsProbe reports whether the candidate's pod would receive calls if it were ready.
func (c *Candidate) onlyFailsProbe() bool {
	isUnready := c.NotCalled == EndpointNotReady || c.NotCalled == PodNotServing
	isRunning := c.Pod.Reason == "" || c.Pod.Reason == nodecache.ReasonNotReady
	return isUnready && isRunning && c.Addr.IsValid() && !c.NodeLost && !c.podView.Shadowed
}
