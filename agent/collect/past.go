package collect

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Past returns the state that this node's next collector needs to keep enforcing the limits: the connections of the
// last hour, and the owners whose servers may be overloaded.
func (c *Collector) Past() []nodecache.SavedCollects {
	now := time.Now()
	all := map[nodecache.OwnerKey]*nodecache.SavedCollects{}
	// add returns the owner's entry, and extends its lifetime to at least until.
	add := func(key nodecache.OwnerKey, until time.Time) *nodecache.SavedCollects {
		if all[key] == nil {
			all[key] = &nodecache.SavedCollects{Key: key, Calls: map[uint16][]time.Time{}}
		}
		if until.After(all[key].Until) {
			all[key].Until = until
		}
		return all[key]
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, times := range c.connections {
		s := add(p.owner, times[len(times)-1].Add(connectionWindow))
		s.Calls[p.port], s.Silences = slices.Clone(times), maps.Clone(c.silences[p.owner])
	}
	for key, f := range c.failed {
		if f.overloads > 0 && f.next.After(now) {
			add(key, f.next).Failure = &nodecache.SavedFailure{
				Since: f.firstAt, Count: f.overloads, Class: string(f.latest.Class), Hung: f.unanswered, Reason: f.reason, Next: f.next,
			}
		}
	}
	saved := make([]nodecache.SavedCollects, 0, len(all))
	for _, s := range all {
		if s.Until.After(now) {
			saved = append(saved, *s)
		}
	}
	return saved
}

// PastChanges returns a counter that increases whenever the result of [Collector.Past] changes.
func (c *Collector) PastChanges() uint64 { return c.pastChanges.Load() }

// restorePast restores the previous collector's limits. The clock may have gone backward, so times are capped at what a
// failure or connection at now would produce.
func (c *Collector) restorePast(past []nodecache.SavedCollects, now time.Time) {
	earlier := func(a, b time.Time) time.Time {
		if a.Before(b) {
			return a
		}
		return b
	}
	for _, s := range past {
		for port, times := range s.Calls {
			for _, t := range times {
				c.connections.add(ownerPort{s.Key, port}, earlier(t, now))
			}
		}
		if len(s.Silences) > 0 {
			c.silences[s.Key] = maps.Clone(s.Silences)
		}
		if f := s.Failure; f != nil && f.Count > 0 && f.Next.After(now) {
			c.failed[s.Key] = &failures{
				firstAt: earlier(f.Since, now), overloads: f.Count, unanswered: f.Hung, reason: f.Reason,
				next:    earlier(f.Next, now.Add(maxOverloadDelay+maxOverloadDelay/5)),
				latest:  FailedAttempt{Failure: Failure{Class: Class(f.Class)}},
				queried: map[string]bool{}, eligible: map[string]bool{}, unsure: map[uint16]bool{},
			}
		}
	}
}
