package totals

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// The state file and the latencies divide the last minute into slots.
	slotTime = callstats.FlushInterval
	slots    = int(time.Minute / slotTime)
	// mergeTime bounds the length of a recentCount, however many sidecars report.
	mergeTime = 250 * time.Millisecond
)

// recentCount counts the calls that were reported in the last minute, oldest first. Each report expires on its own,
// just as its sidecar's next one arrives. With fixed slots, the current slot would lack reports and lower the rate.
type recentCount []timedCount

type timedCount struct {
	at int64 // in Unix milliseconds
	n  uint64
}

func (c timedCount) age(now time.Time) time.Duration { return now.Sub(time.UnixMilli(c.at)) }

// add spreads n calls evenly over the span that ends now, as if no report had been missed.
func (c *recentCount) add(n uint64, span time.Duration, now time.Time) {
	*c = slices.DeleteFunc(*c, func(e timedCount) bool { return e.age(now).Abs() >= time.Minute })
	for left := uint64(min(max(int((span+slotTime/2)/slotTime), 1), slots)); n > 0; left-- {
		share := (n-1)/left + 1
		c.insert(share, now)
		n, now = n-share, now.Add(-slotTime)
	}
}

func (c *recentCount) insert(n uint64, at time.Time) {
	i := slices.IndexFunc(*c, func(e timedCount) bool { return e.age(at) < mergeTime })
	switch {
	case i < 0:
		*c = append(*c, timedCount{at.UnixMilli(), n})
	case (*c)[i].age(at) > -mergeTime:
		(*c)[i].n += n
	default:
		*c = slices.Insert(*c, i, timedCount{at.UnixMilli(), n})
	}
}

// lastTime returns the approximate time of the latest call. There must be one.
func (c *recentCount) lastTime() time.Time {
	return time.UnixMilli((*c)[len(*c)-1].at).Truncate(slotTime).UTC()
}

func (c *recentCount) sum(now time.Time) (n uint64) {
	for _, e := range *c {
		if e.age(now) < time.Minute {
			n += e.n
		}
	}
	return n
}

// list returns the counts of the slots that end now, oldest first, or nil if there were no calls.
func (c *recentCount) list(now time.Time) []uint64 {
	if c.sum(now) == 0 {
		return nil
	}
	counts := make([]uint64, slots)
	for _, e := range *c {
		if age := max(e.age(now), 0); age < time.Minute {
			counts[slots-1-int(age/slotTime)] += e.n
		}
	}
	return counts
}

// addListed adds counts that list returned at the given time, each in the middle of its slot.
func (c *recentCount) addListed(counts []uint64, at time.Time) {
	for i, n := range counts[:min(len(counts), slots)] {
		c.add(n, 0, at.Add(time.Duration(i-len(counts))*slotTime+slotTime/2))
	}
}

// recentLatency holds the last minute's latencies: one entry per slot with calls, oldest first.
type recentLatency []slotLatency

type slotLatency struct {
	last time.Time // of the slot's latest report
	callstats.Latency
}

func (l *recentLatency) add(latency callstats.Latency, now time.Time) {
	*l = slices.DeleteFunc(*l, func(s slotLatency) bool { return now.Sub(s.last) >= time.Minute })
	if n := len(*l); n == 0 || (*l)[n-1].last.Before(now.Truncate(slotTime)) {
		*l = append(*l, slotLatency{})
	}
	slot := &(*l)[len(*l)-1]
	slot.last = now
	slot.Add(latency)
}

func (l *recentLatency) sum(now time.Time) (all callstats.Latency) {
	for _, s := range *l {
		if now.Sub(s.last) < time.Minute {
			all.Add(s.Latency)
		}
	}
	return all
}
