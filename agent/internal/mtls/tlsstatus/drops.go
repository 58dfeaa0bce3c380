package tlsstatus

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The kernel records only a caller's latest packet, and a client that keeps failing is silent for most of the time. It
// retransmits a SYN after 1, 2, 4, 8, 16 and 32 seconds, and gRPC then waits up to 144 seconds before the next attempt.
const (
	dropsInterval = 2 * time.Second
	// A caller that might use mTLS counts once it has been dropped minSightings times over minDropSpan. The stray packets
	// of a rollout end sooner.
	minSightings = 3
	minDropSpan  = 10 * time.Second
	// A caller counts for shortSilence after its last packet, or for longSilence once a pause of backoffPause has shown
	// that it backs off.
	shortSilence = 80 * time.Second
	longSilence  = 4 * time.Minute
	backoffPause = 25 * time.Second
)

// Drops follows the callers whose packets strict mode drops. It is safe for concurrent use.
type Drops struct {
	started time.Time

	// mu guards streaks.
	mu      sync.Mutex
	streaks map[dropKey]streak
}

type dropKey struct {
	server string // UID
	port   uint16
	from   netip.Addr
}

// streak is a series of dropped packets of one caller.
type streak struct {
	kernel.PlaintextCaller // the latest record
	first                  time.Time
	sightings              int
	backsOff               bool
}

func (s *streak) isPersistent() bool {
	return s.sightings >= minSightings && s.Last.Sub(s.first) >= minDropSpan
}

func (s *streak) isOver() bool {
	if s.backsOff {
		return time.Since(s.Last) > longSilence
	}
	return time.Since(s.Last) > shortSilence
}

// NewDrops returns a Drops without callers.
func NewDrops() *Drops { return &Drops{started: time.Now(), streaks: map[dropKey]streak{}} }

// observe adds the kernel's current records, and forgets the callers that have been silent for too long.
func (d *Drops) observe(callers []kernel.PlaintextCaller) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.streaks, func(_ dropKey, s streak) bool { return time.Since(s.Last) > longSilence })
	for _, c := range callers {
		key := dropKey{c.Pod.UID, c.Port, c.From}
		s, isKnown := d.streaks[key]
		pause := c.Last.Sub(s.Last)
		switch {
		case !c.Refused:
			delete(d.streaks, key)
			continue
		case time.Since(c.Last) > longSilence:
			continue
		case !isKnown:
			// The previous agent may have seen the pauses.
			s = streak{first: c.Last, backsOff: c.Last.Before(d.started)}
		case pause < 100*time.Millisecond: // the same packet; converting the kernel's clock is not exact
			continue
		case pause >= backoffPause:
			s.backsOff = true
		}
		s.PlaintextCaller = c
		s.sightings++
		d.streaks[key] = s
	}
}

// current returns the streaks that are not over, in no particular order.
func (d *Drops) current() (streaks []streak) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.streaks {
		if !s.isOver() {
			streaks = append(streaks, s)
		}
	}
	return streaks
}

// WatchDrops updates [Sources.Drops] until ctx is canceled.
func (s Sources) WatchDrops(ctx context.Context) {
	var dropped uint64
	for s.Strict.WaitFiltering(ctx) {
		if now := s.Strict.DroppedInbound(); now == dropped {
			s.Drops.observe(nil)
		} else {
			dropped = now
			s.Drops.observe(s.Strict.PlaintextCallers())
			withSpecs(ctx, s, time.Minute, Sources.rejected) // for queries, which use only the cache
		}
		select {
		case <-time.After(dropsInterval):
		case <-ctx.Done():
			return
		}
	}
}

// rejections describes the inbound listeners that sidecars have rejected, by the pod's NAMESPACE/NAME.
func rejections(clients []ads.Client) map[string][]string {
	problems := map[string][]string{}
	for _, c := range clients {
		effect := "mTLS connections to the pod may fail"
		if routes, waits := c.Types[xds.Route.String()]; waits && routes.Sent == "" && routes.Acked == "" {
			effect = "the pod stays unready"
		}
		for _, w := range c.Types[xds.Listener.String()].Withheld {
			if slices.Contains(resources.InboundListeners(), w.Name) {
				problems[c.Pod] = append(problems[c.Pod], fmt.Sprintf(
					"its sidecar rejected the listener %s, so %s: %.300q; fix the cause and restart the pod",
					w.Name, effect, strings.TrimSpace(w.Error)))
			}
		}
	}
	return problems
}
