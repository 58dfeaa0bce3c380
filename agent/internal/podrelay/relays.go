package podrelay

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/record"
)

const (
	// The backoff after a relay has failed. It doubles each time.
	minBackoff, maxBackoff = 250 * time.Millisecond, 4 * time.Second
	// listHeadStart is how long a further stream waits for the list of the last one, so that the
	// pods are sent once.
	listHeadStart = time.Second
)

// relay is what a [Watch] knows of the agent of another node. Watch.Run owns it.
//
//	no stream ──open──▶ listing ──addVoter──▶ voter
//	    ▲                  │                    │
//	    └──── backoff ─────┴────────────────────┘ the stream fails, or a preferred relay has listed
type relay struct {
	node     string
	close    context.CancelFunc // nil: there is no stream
	opened   time.Time
	failures int // since the last list
	retryAt  time.Time
}

// preference is lower for a relay that is preferred. A nil relay has the highest.
func (w *Watch) preference(r *relay) int {
	if r == nil {
		return maxCandidates + 1
	}
	if i := slices.Index(w.election.candidates, r.node); i >= 0 {
		return i
	}
	return maxCandidates
}

// worstVoter returns the index of the voter that is replaced next.
func (w *Watch) worstVoter() int {
	return slices.Index(w.voters[:], slices.MaxFunc(w.voters[:], func(a, b *relay) int { return w.preference(a) - w.preference(b) }))
}

// openNextStream opens a stream to a relay that would replace a voter. A voter stays until then,
// so a relay that does not answer costs no vote.
func (w *Watch) openNextStream(ctx context.Context, now time.Time) {
	listing := 0
	for node, r := range w.relays {
		switch {
		case r.close == nil && w.preference(r) == maxCandidates:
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
	// Of the relays that have failed least often, the preferred one is tried.
	var next *relay
	for _, node := range w.election.candidates {
		r := w.relays[node]
		if r == nil {
			r = &relay{node: node}
			w.relays[node] = r
		}
		isBetter := w.preference(r) < w.preference(w.voters[w.worstVoter()])
		if isBetter && r.close == nil && !now.Before(r.retryAt) && (next == nil || r.failures < next.failures) {
			next = r
		}
	}
	if next == nil {
		return
	}
	stream, cancel := context.WithCancel(ctx)
	next.close, next.opened = cancel, now
	w.streams.Go(func() {
		defer cancel()
		err := w.receivePods(stream, next)
		if stream.Err() != nil {
			err = nil
		}
		w.call(ctx, func() { w.removeStream(next, err) })
	})
}

// addVoter makes a relay that has listed its pods a voter, unless all voters are preferred.
func (w *Watch) addVoter(r *relay, pods []*record.Pod) {
	r.failures, w.needsReview = 0, true
	i := w.worstVoter()
	if w.relays[r.node] != r || w.preference(w.voters[i]) <= w.preference(r) {
		r.close()
		return
	}
	if old := w.voters[i]; old != nil {
		old.close()
		w.majority.removeVoter(i)
	}
	w.voters[i] = r
	w.publish(w.majority.addVoter(i, pods)...)
}

func (w *Watch) vote(r *relay, c Changes) {
	if i := slices.Index(w.voters[:], r); i >= 0 {
		w.publish(w.majority.update(i, c)...)
	}
}

// removeStream is called when a stream has ended. The error is nil if this agent has closed it.
func (w *Watch) removeStream(r *relay, err error) {
	r.close, w.needsReview = nil, true
	if i := slices.Index(w.voters[:], r); i >= 0 {
		w.voters[i] = nil
		w.majority.removeVoter(i)
	}
	if err == nil {
		return
	}
	backoff := min(minBackoff<<min(r.failures, 8), maxBackoff)
	r.failures, r.retryAt = r.failures+1, time.Now().Add(backoff/2+rand.N(backoff))
	w.lastFailure = relayFailure{r.node, status.Convert(err).Message()}
	w.o.Logger.Debug("the stream of a relay has ended", "node", r.node, "error", err)
}

// closeStreams forgets all relays and their pods.
func (w *Watch) closeStreams() {
	for _, r := range w.relays {
		if r.close != nil {
			r.close()
		}
	}
	clear(w.relays)
	w.voters, w.majority = [voterCount]*relay{}, majority{}
}
