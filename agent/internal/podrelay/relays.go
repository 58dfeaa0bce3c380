package podrelay

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/backoff"
)

const (
	// Backoff after a relay fails. It doubles each time, and is multiplied by unneededFactor while there are three
	// voters. A stream that ends after lasting stableTime does not count as a failure.
	minBackoff, maxBackoff = 250 * time.Millisecond, 4 * time.Second
	unneededFactor         = 120
	stableTime             = time.Minute
	// A voter is replaced if its watch is stale for staleTimeout, or if it loses the same vote in two consecutive
	// audits.
	staleTimeout, auditInterval = 20 * time.Second, 30 * time.Second
	// listHeadStart is how long a new stream waits for the previous stream's list, so that pods are transferred only
	// once.
	listHeadStart = time.Second
)

var (
	errStale    = errors.New("the relay's pod watch is stale")
	errOutvoted = errors.New("the relay disagrees with two other relays")
)

// relay is a [Watch]'s state for one relay. Watch.Run owns it.
//
//	no stream ──open──▶ listing ──addVoter──▶ voter
//	    ▲                  │                    │
//	    └──── backoff ─────┴────────────────────┘ the stream fails, or a preferred relay has listed
type relay struct {
	node     string
	close    context.CancelCauseFunc // nil if there is no stream
	opened   time.Time
	heard    time.Time // when the voter last confirmed that it is up to date
	failures int       // consecutive failures
	failed   time.Time
	backoff  time.Duration
}

// preference returns a relay's rank, where lower is better. A nil relay ranks last.
func (w *Watch) preference(r *relay) int {
	if r == nil {
		return maxTried + 1
	}
	if i := slices.Index(w.election.relays, r.node); i >= 0 {
		return i
	}
	return maxTried
}

// worstVoter returns the index of the voter that is replaced next.
func (w *Watch) worstVoter() int {
	return slices.Index(w.voters[:], slices.MaxFunc(w.voters[:], func(a, b *relay) int { return w.preference(a) - w.preference(b) }))
}

// openNextStream opens a stream to a relay that could replace a voter. The voter stays until the new relay has listed,
// so an unresponsive relay costs no vote.
func (w *Watch) openNextStream(ctx context.Context, now time.Time) {
	listing := 0
	for node, r := range w.relays {
		switch {
		case r.close == nil && w.preference(r) == maxTried:
			delete(w.relays, node)
		case r.close == nil, slices.Contains(w.voters[:], r):
		case now.Sub(r.opened) < listHeadStart:
			return
		default:
			listing++
		}
	}
	if listing >= voterCount {
		return
	}
	// Try the most preferred of the relays with the fewest failures.
	var next *relay
	worst, factor := w.voters[w.worstVoter()], time.Duration(1)
	if worst != nil {
		factor = unneededFactor
	}
	for _, node := range w.election.relays {
		r := w.relays[node]
		if r == nil {
			r = &relay{node: node}
			w.relays[node] = r
		}
		isBetter := w.preference(r) < w.preference(worst)
		if isBetter && r.close == nil && now.Sub(r.failed) >= factor*r.backoff && (next == nil || r.failures < next.failures) {
			next = r
		}
	}
	if next == nil {
		return
	}
	stream, cancel := context.WithCancelCause(ctx)
	next.close, next.opened = cancel, now
	w.streams.Go(func() {
		defer cancel(nil)
		err := w.receivePods(stream, next)
		w.call(ctx, func() { w.removeStream(next, err) })
	})
}

// addVoter promotes a relay that has listed its pods to a voter, unless all current voters rank higher.
func (w *Watch) addVoter(r *relay, pods []*podrecord.Pod) {
	r.heard, w.needsReview = time.Now(), true
	i := w.worstVoter()
	if w.relays[r.node] != r || w.preference(w.voters[i]) <= w.preference(r) {
		r.close(nil)
		return
	}
	if old := w.voters[i]; old != nil {
		old.close(nil)
		w.majority.removeVoter(i)
	}
	w.voters[i] = r
	if !slices.Contains(w.voters[:], nil) {
		w.lastFailure = relayFailure{}
	}
	w.publish(w.majority.addVoter(i, pods)...)
}

func (w *Watch) vote(r *relay, c Changes) {
	if i := slices.Index(w.voters[:], r); i >= 0 {
		r.heard = time.Now()
		w.publish(w.majority.update(i, c)...)
	}
}

// currentAt returns the last time at which two voters were up to date, zero if the majority is not
// current.
func (w *Watch) currentAt() time.Time {
	var heard [voterCount]time.Time
	for i, r := range w.voters {
		if r != nil && w.majority.isCurrent() {
			heard[i] = r.heard
		}
	}
	slices.SortFunc(heard[:], time.Time.Compare)
	return heard[voterCount-2]
}

// closeBadVoters closes the streams of stale or incorrect voters. Such a voter has no effect by itself, but updates
// would stall if another voter failed.
func (w *Watch) closeBadVoters(now time.Time) {
	if now.Sub(w.lastOutage) < staleTimeout {
		w.lostVotes = nil
		return
	}
	for _, r := range w.voters {
		if r != nil && now.Sub(r.heard) > staleTimeout {
			r.close(errStale)
		}
	}
	if now.Sub(w.lastAudit) < auditInterval {
		return
	}
	before := w.lostVotes
	w.lostVotes, w.lastAudit = w.majority.lostVotes(), now
	for v := range w.lostVotes {
		if r := w.voters[v.voter]; before[v] {
			w.o.Logger.Warn("replacing a relay that sent incorrect pod data; check the agent on its node",
				"node", r.node, "pod", v.name.String())
			r.close(errOutvoted)
			return
		}
	}
}

// removeStream is called when a stream has ended. err is context.Canceled if the stream was no longer needed.
func (w *Watch) removeStream(r *relay, err error) {
	r.close, w.needsReview = nil, true
	if i := slices.Index(w.voters[:], r); i >= 0 {
		w.voters[i] = nil
		w.majority.removeVoter(i)
	}
	delay := backoff.After(r.failures, minBackoff, maxBackoff)
	switch {
	case errors.Is(err, errOutvoted):
		delay = maxBackoff
	case errors.Is(err, context.Canceled), r.heard.Sub(r.opened) > stableTime:
		r.failures, r.backoff = 0, 0
		return
	}
	r.failures++
	r.failed = time.Now()
	r.backoff = backoff.Jitter(delay)
	w.lastFailure = relayFailure{r.node, status.Convert(err).Message()}
	w.o.Logger.Debug("relay stream ended", "node", r.node, "error", err)
}

// closeStreams forgets all relays and their pods.
func (w *Watch) closeStreams() {
	for _, r := range w.relays {
		if r.close != nil {
			r.close(nil)
		}
	}
	clear(w.relays)
	w.voters, w.majority = [voterCount]*relay{}, majority{}
}
