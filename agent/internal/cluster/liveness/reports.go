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

// heldReport is an observer's latest report in signed form, for forwarding. It is immutable.
type heldReport struct {
	signed  *peerv1.SignedReport
	time    int64         // [Report.Time]
	limiter *rate.Limiter // limits the observer's reports
}

// deferredReport is a peer's report that cannot be accepted yet, either because its key has not appeared in this
// agent's watch or because the observer exceeded its rate limit.
type deferredReport struct {
	signed  *peerv1.SignedReport
	time    int64  // [Report.Time]
	from    string // the node whose agent sent it
	arrived time.Time
}

// deferTime is the maximum time for which a report is deferred.
const deferTime = time.Minute

// reportLocked signs and sends this agent's report if it has changed.
func (m *Monitor) reportLocked(now time.Time) {
	r, changed := m.view.Own(now)
	if !changed {
		return
	}
	signed, err := sign(m.identity, r)
	if err != nil {
		m.exchange.Reject(malformed) // a node name is not valid UTF-8
		return
	}
	m.holdLocked(r, &heldReport{signed: signed, time: r.Time}, "")
}

// holdLocked stores a report that the view has accepted, and forwards it to all connected peers except its sender.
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

// isKnown returns the observer's latest stored report, and whether it is at least as new as r. If it is the same
// report, it is no longer forwarded to the sender.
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

// receiveReport handles a peer's report. It returns a reason if the sender misbehaved; every agent must validate what
// it forwards.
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

// clean removes expired state and retries deferred reports.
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
