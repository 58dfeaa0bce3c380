package peer

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/agent/peer/internal/transport"
	"github.com/fingerpost/fingerpost/internal/backoff"
)

// peerState tracks this agent's interactions with one peer.
type peerState struct {
	failures     int // consecutive failures
	backoffUntil time.Time
	reason       string // reason for the last failure
	// unreachable is set when a Fetch fails. Another agent is then responsible for the peer's owners until the backoff
	// ends. A closed stream does not set it, since streams end for many reasons.
	unreachable bool
	lastAnswer  time.Time

	streams int           // streams that the peer has open to this agent
	limiter *rate.Limiter // limits the peer's fetches
}

// isReachableLocked reports whether the node has an agent that is not in backoff after a failed Fetch.
func (x *Exchange) isReachableLocked(node string) bool {
	if node == x.node {
		return true
	}
	p := x.peers[node]
	return x.members != nil && x.members.byNode[node] != nil && (p == nil || !p.unreachable || !time.Now().Before(p.backoffUntil))
}

func (x *Exchange) isBackedOffLocked(node string) bool {
	p := x.peers[node]
	return p != nil && time.Now().Before(p.backoffUntil)
}

func (x *Exchange) peerLocked(node string) *peerState {
	p := x.peers[node]
	if p == nil {
		p = &peerState{limiter: rate.NewLimiter(servePeerRate, servePeerBurst)}
		x.peers[node] = p
	}
	return p
}

// recordFailure starts a backoff after a failed request or invalid data from a peer.
func (x *Exchange) recordFailure(node string, unreachable bool, err error) {
	x.mu.Lock()
	p := x.peerLocked(node)
	wasReachable := x.isReachableLocked(node)
	p.unreachable = p.unreachable || unreachable
	p.reason = singleLine(err.Error())
	delay := backoff.After(p.failures, minBackoff, maxBackoff)
	if errors.Is(err, errMalformed) || errors.Is(err, transport.ErrTooMuch) {
		delay = max(delay, minMisbehaviourBackoff)
	}
	p.failures++
	reason, failures := p.reason, p.failures
	p.backoffUntil = time.Now().Add(backoff.Jitter(delay))
	x.nextSyncUpdate = time.Time{}
	if wasReachable && !x.isReachableLocked(node) {
		x.reviewHostedLocked()
	}
	x.notifyLocked()
	x.mu.Unlock()
	x.log.Debug("peer request failed; backing off", "node", node, "reason", reason, "failures", failures)
}

// recordSuccess clears the backoff of a peer that responded.
func (x *Exchange) recordSuccess(node string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	p := x.peerLocked(node)
	p.lastAnswer = time.Now()
	if p.failures == 0 {
		return
	}
	wasReachable := x.isReachableLocked(node)
	p.failures, p.backoffUntil, p.reason, p.unreachable = 0, time.Time{}, "", false
	x.nextSyncUpdate = time.Time{}
	if !wasReachable {
		x.reviewHostedLocked()
	}
}

// countRejected counts the errors of a request that are the peer's fault.
func (x *Exchange) countRejected(err error) {
	switch {
	case errors.Is(err, transport.ErrTooMuch):
		x.metrics.reject(tooMuch)
	case errors.Is(err, transport.ErrUnknownKey):
		x.metrics.reject(unknownKey)
	}
}

// ignoreEOF returns nil for a stream that ended without an error.
func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// State is the state of a peer.
type State string

// Peer states.
const (
	StateSelf      State = "self"
	StateConnected State = "connected" // this agent receives a Sync stream from the peer
	StateIdle      State = "idle"
	StateBackoff   State = "backoff" // its last request failed
)

// PeerStatus is the status of one member.
type PeerStatus struct {
	Member
	State State
	// Serving reports whether the peer has a stream open to this agent.
	Serving bool
	// Reason is the last error, as a single line, and Until is the end of the backoff. Both are cleared when the peer
	// responds.
	Reason string
	Until  time.Time
	// Last is when the peer last responded, or zero if it never has.
	Last time.Time
	// Records is how many of the current records the peer has signed.
	Records int
}

// Status returns the status of every member, sorted by node.
func (x *Exchange) Status() []PeerStatus {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.members == nil {
		return nil
	}
	records := map[string]int{}
	for _, r := range x.records {
		records[r.node]++
	}
	out := make([]PeerStatus, 0, len(x.members.ring))
	for _, m := range x.members.ring {
		s := PeerStatus{Member: m, State: StateIdle, Records: records[m.Node]}
		if sync := x.syncs[m.Node]; sync != nil && sync.complete {
			s.State = StateConnected
		}
		if p := x.peers[m.Node]; p != nil {
			s.Serving, s.Reason, s.Until, s.Last = p.streams > 0, p.reason, p.backoffUntil, p.lastAnswer
			if x.isBackedOffLocked(m.Node) {
				s.State = StateBackoff
			}
		}
		if m.Node == x.node {
			s.State = StateSelf
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b PeerStatus) int { return cmp.Compare(a.Node, b.Node) })
	return out
}
