package liveness

import (
	"crypto/ed25519"
	"maps"
	"time"

	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// heldReport is the latest report of an observer, as other agents get it. It is immutable.
type heldReport struct {
	signed  *peerv1.SignedReport
	time    int64         // [Report.Time]
	limiter *rate.Limiter // of the observer's reports
}

// deferredReport is a report of another agent that does not count yet: the watches of two agents
// do not show a new key at the same time, and an observer may report too often.
type deferredReport struct {
	signed  *peerv1.SignedReport
	time    int64  // [Report.Time]
	from    string // the node whose agent sent it
	arrived time.Time
}

// deferTime is how long a report is deferred at most.
const deferTime = time.Minute

// reportLocked signs a report of this agent if there is something new to say.
func (m *Monitor) reportLocked(now time.Time) {
	r, changed := m.view.Own(now)
	if !changed {
		return
	}
	signed, err := sign(m.identity, r)
	if err != nil {
		m.exchange.Reject(malformed) // a node whose name is no UTF-8
		return
	}
	m.holdLocked(r, &heldReport{signed: signed, time: r.Time}, "")
}

// holdLocked keeps a report that the view has, and passes it on to all agents but the one from
// which it came.
func (m *Monitor) holdLocked(r Report, held *heldReport, from string) {
	m.reports[r.Observer] = held
	for s := range m.streams {
		if s.node == from || s.node == r.Observer {
			delete(s.pending, r.Observer)
			continue
		}
		s.pending[r.Observer] = struct{}{}
		notify.Wake(s.wake)
	}
}

// isKnown reports whether this agent has the report or a later one of the observer, whose latest
// report is returned. If it has the same, the agent that sent it needs it no more.
func (m *Monitor) isKnown(r Report, from string) (latest *heldReport, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	latest = m.reports[r.Observer]
	if latest == nil || r.Time > latest.time {
		return latest, false
	}
	if r.Time == latest.time {
		for s := range m.streams {
			if s.node == from {
				delete(s.pending, r.Observer)
			}
		}
	}
	return latest, true
}

// receiveReport takes a report of another agent. The reason is set if the agent that has sent it
// misbehaves: every agent checks what it passes on.
func (m *Monitor) receiveReport(now time.Time, d deferredReport) (reason string) {
	isFirstTime := d.arrived.Equal(now)
	r, reason := decode(now, d.signed)
	if reason != "" {
		m.exchange.Reject(reason)
		if reason == malformed {
			return reason
		}
		return ""
	}
	before, isOld := m.isKnown(r, d.from)
	if isOld {
		return ""
	}
	isTrusted := m.isKeyOf(r.Observer, d.signed)
	if !isTrusted && isFirstTime {
		m.exchange.Reject(unknownKey)
	}
	held := &heldReport{signed: d.signed, time: r.Time, limiter: rate.NewLimiter(reportRate, reportBurst)}
	if before != nil && before.limiter != nil {
		held.limiter = before.limiter
	}
	if !isTrusted || !held.limiter.AllowN(now, 1) {
		d.time = r.Time
		m.deferReport(r.Observer, d)
		return ""
	}
	if !ed25519.Verify(d.signed.GetPublicKey(), signedBytes(d.signed.GetReport()), d.signed.GetSignature()) {
		m.exchange.Reject(badSignature)
		return badSignature
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.view.Receive(r) {
		m.holdLocked(r, held, d.from)
	}
	return ""
}

// isKeyOf reports whether a report is signed with the key of the node's agent.
func (m *Monitor) isKeyOf(node string, signed *peerv1.SignedReport) bool {
	n, ok := m.transport.NodeOf(peer.FingerprintOf(signed.GetPublicKey()), signed.GetCertificate())
	return ok && n == node
}

func (m *Monitor) deferReport(observer string, d deferredReport) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.members[observer]; ok && d.time >= m.deferred[observer].time {
		m.deferred[observer] = d
	}
}

// clean removes what is too old, and receives deferred reports again.
func (m *Monitor) clean(now time.Time) {
	m.mu.Lock()
	current := map[string]*heldReport{}
	for _, r := range m.view.Reports() {
		if held := m.reports[r.Observer]; held != nil {
			current[r.Observer] = held
		}
	}
	m.reports = current
	maps.DeleteFunc(m.quiet, func(node string, _ bool) bool { _, ok := m.members[node]; return !ok })
	maps.DeleteFunc(m.avoided, func(_ string, until time.Time) bool { return !now.Before(until) })
	deferred := m.deferred
	m.deferred = map[string]deferredReport{}
	m.mu.Unlock()
	for _, d := range deferred {
		if now.Sub(d.arrived) < deferTime {
			m.receiveReport(now, d)
		}
	}
}
