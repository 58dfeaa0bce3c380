package ads

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// DefaultTrial is the delay before suspects are resent if nothing else changes.
const DefaultTrial = 10 * time.Second

const (
	// maxTrial caps the exponential backoff between rejected trials.
	maxTrial = 5 * time.Minute
	// maxErrorText is the maximum stored length of a client's error message, in bytes.
	maxErrorText = 4 << 10
)

// quarantine tracks the resources of one type that a client rejected. Rejected versions are withheld only from that
// client.
//
// A client may have accepted part of a response that it rejected (gRFC A46). If the error names a resource, or the
// response had only one, that resource is withheld until it changes. The others are suspects. After the next ACK or a
// delay, they are resent in groups (a trial). A rejected group is bisected, unless the error names a resource.
type quarantine struct {
	rejections map[uint32]rejection // resources known to be bad
	groups     []group              // suspects
	trying     bool                 // the response in flight contains suspects
	notBefore  time.Time            // earliest time of the next trial
	failures   int                  // consecutive rejected trials
}

// group is a set of suspects that are resent together.
type group struct {
	ids       []uint32
	notBefore time.Time // earliest retry, even after an ACK
}

// rejection records why a resource is withheld.
type rejection struct {
	version string // the rejected resource version
	text    string
	at      time.Time
}

// sentEntry is a resource in the version that was sent.
type sentEntry struct {
	id    uint32
	entry *table.Entry
}

// withhold stops sending a resource to the client until it changes or is retried.
func (ts *typeState) withhold(id uint32) {
	ts.withheld.Set(id)
	ts.rejected.Set(id)
	ts.toSend.Clear(id)
}

// stopWithholding is called when a resource changes or the client resubscribes to it.
func (ts *typeState) stopWithholding(id uint32) {
	ts.withheld.Clear(id)
	if ts.quarantine != nil {
		delete(ts.quarantine.rejections, id)
	}
}

// clearRejection forgets that the client ever rejected a resource.
func (ts *typeState) clearRejection(id uint32) {
	ts.stopWithholding(id)
	ts.rejected.Clear(id)
	if ts.rejected.IsEmpty() {
		ts.nack = nil
	}
}

// handleAck handles the ACK of the last response. Server.mu and stream.mu must be held.
func (st *stream) handleAck(t xds.Type) {
	ts := &st.types[t]
	ts.ackedVersion = ts.sentVersion
	ts.acked.add(ts.carried, ts.held, time.Now())
	ts.commitInFlight()
	if len(ts.acceptedVersions) > 0 {
		for id := range ts.carried.All() {
			delete(ts.acceptedVersions, id)
		}
	}
	if q := ts.quarantine; q != nil {
		if !ts.carried.IsEmpty() {
			q.notBefore, q.failures = time.Time{}, 0
		}
		q.trying = false
	}
	// The ACK of a full set covers every resource that was not withheld.
	full := !st.delta && isFullSet(t)
	for id := range ts.rejected.All() {
		if ts.carried.Has(id) || full && !ts.withheld.Has(id) && !ts.toSend.Has(id) {
			st.server.rejections.remove(st.key, t, st.server.table.Name(id))
			ts.rejected.Clear(id)
		}
	}
	if ts.rejected.IsEmpty() {
		ts.nack = nil
	}
}

// handleNack handles the NACK of the last response. It returns the names of the resources identified as the cause,
// excluding suspects. Server.mu and stream.mu must be held.
func (st *stream) handleNack(t xds.Type, text string) (withheld []string) {
	ts, tb, now := &st.types[t], &st.server.table, time.Now()
	ts.nack = &Nack{Version: ts.sentVersion, Error: text, At: now}
	inFlight := ts.inFlightEntries
	ts.inFlightEntries = nil
	if ts.quarantine == nil {
		ts.quarantine = &quarantine{rejections: map[uint32]rejection{}}
	}
	q := ts.quarantine
	wait := st.server.opts.Trial
	if q.trying {
		// Back off: a tenth of Trial after the first rejected trial, doubling each time.
		wait = backoff.After(q.failures, wait/10, maxTrial)
		q.failures++
	}
	q.trying, q.notBefore = false, now.Add(wait)

	var culprits, suspects []uint32
	for id := range ts.carried.All() {
		e := tb.Resolve(t, id, &st.scopes, ts.subscribed.Has(id))
		switch {
		case e == nil || ts.toSend.Has(id) || !ts.held.Has(id):
			// The resource was removed or changed while the response was in flight.
		case mentions(text, tb.Name(id)):
			culprits = append(culprits, id)
		default:
			suspects = append(suspects, id)
		}
	}
	if !st.delta && isFullSet(t) && len(culprits) == 0 {
		// A withheld resource stays in the full set if no accepted version is known, which makes the client reject
		// every response.
		for id := range ts.withheld.All() {
			if ts.held.Has(id) && mentions(text, tb.Name(id)) {
				ts.inFlightEntries = inFlight
				ts.commitInFlight()
				return nil
			}
		}
		if ts.resumed {
			return nil // omitting a resource would remove it
		}
	}
	if len(culprits) == 0 && len(suspects) == 1 {
		culprits, suspects = suspects, nil
	}
	for _, id := range culprits {
		name, e := tb.Name(id), tb.Resolve(t, id, &st.scopes, ts.subscribed.Has(id))
		r := rejection{version: e.Resource.Version, text: text, at: now}
		q.rejections[id] = r
		ts.withhold(id)
		st.server.rejections.add(st.key, t, name, r, ts.previous[id])
		withheld = append(withheld, name)
	}
	for _, id := range suspects {
		ts.withhold(id)
	}
	// Remove this response's resources from earlier groups.
	for i := range q.groups {
		q.groups[i].ids = slices.DeleteFunc(q.groups[i].ids, ts.carried.Has)
	}
	q.groups = slices.DeleteFunc(q.groups, func(g group) bool { return len(g.ids) == 0 })
	switch n := len(suspects); {
	case n == 0:
	case len(culprits) > 0 || n == 1:
		q.groups = append(q.groups, group{ids: suspects})
	default:
		q.groups = append(q.groups, group{ids: suspects[:n/2]}, group{ids: suspects[n/2:]})
	}
	return withheld
}

// retrySuspects queues the next group of suspects that is due. It returns when the next group is due, or the zero time
// if there is none or another response comes first. Both locks must be held.
func (st *stream) retrySuspects(t xds.Type, now time.Time) (next time.Time) {
	ts := &st.types[t]
	q := ts.quarantine
	if q == nil || len(q.groups) == 0 || ts.isBusy() || !ts.toSend.IsEmpty() || !ts.toRemove.IsEmpty() {
		return time.Time{}
	}
	waiting := q.groups[:0]
	for _, g := range q.groups {
		at := g.notBefore
		if q.notBefore.After(at) {
			at = q.notBefore
		}
		switch {
		case q.trying:
			waiting = append(waiting, g)
		case now.Before(at):
			waiting, next = append(waiting, g), earliest(next, at)
		default:
			for _, id := range g.ids {
				if ts.withheld.Has(id) { // otherwise it changed and was already sent
					ts.stopWithholding(id)
					ts.toSend.Set(id)
					q.trying = true
				}
			}
		}
	}
	q.groups = waiting
	if q.trying {
		return time.Time{}
	}
	return next
}

// substitute returns the entry that replaces a withheld resource in a full set: the last accepted version. If the
// client holds the resource from an earlier stream, that version is unknown, so substitute returns the rejected entry,
// because omitting it would remove the resource. It returns nil if the client does not hold the resource.
func (ts *typeState) substitute(id uint32, rejected *table.Entry) *table.Entry {
	if p := ts.previous[id]; p != nil {
		return p
	}
	if ts.resumed {
		return rejected
	}
	return nil
}

// keepPrevious saves a SotW client's accepted version of a resource. It must be called before the change is marked.
func (ts *typeState) keepPrevious(id uint32, old *table.Entry) {
	if ts.previous[id] == nil && ts.hasAccepted(id, old) {
		put(&ts.previous, id, old)
	}
}

// keepAcceptedVersion is keepPrevious for delta clients. It saves only the version string, for display.
func (ts *typeState) keepAcceptedVersion(id uint32, old *table.Entry) {
	if ts.acceptedVersions[id] == "" && ts.hasAccepted(id, old) {
		put(&ts.acceptedVersions, id, old.Resource.Version)
	}
}

// hasAccepted reports whether the client has accepted the version that is about to be replaced.
func (ts *typeState) hasAccepted(id uint32, old *table.Entry) bool {
	return old != nil && ts.held.Has(id) && !ts.rejected.Has(id) && (!ts.inFlight || !ts.carried.Has(id))
}

// commitInFlight records the in-flight full set as accepted.
func (ts *typeState) commitInFlight() {
	for _, sent := range ts.inFlightEntries {
		if ts.toSend.Has(sent.id) {
			put(&ts.previous, sent.id, sent.entry)
		} else {
			delete(ts.previous, sent.id)
		}
	}
	ts.inFlightEntries = nil
}

// restoreRejections withholds unchanged resources that the client rejected on an earlier stream. Each is retried once
// after a delay, because a different binary may now be using the node ID.
func (st *stream) restoreRejections(t xds.Type) {
	ts, tb := &st.types[t], &st.server.table
	for name, past := range st.server.rejections.of(st.key, t) {
		id, ok := tb.ID(name)
		if !ok {
			continue
		}
		named := ts.subscribed.Has(id)
		e := tb.Resolve(t, id, &st.scopes, named)
		if e == nil || e.Resource.Version != past.version || !named && !ts.wildcard {
			continue
		}
		if ts.quarantine == nil {
			ts.quarantine = &quarantine{rejections: map[uint32]rejection{}}
		}
		ts.quarantine.rejections[id] = past.rejection
		ts.quarantine.groups = append(ts.quarantine.groups, group{ids: []uint32{id}, notBefore: time.Now().Add(st.server.opts.Trial)})
		ts.withhold(id)
		if past.accepted != nil {
			put(&ts.previous, id, past.accepted)
		}
		ts.nack = &Nack{Version: past.version, Error: past.text, At: past.at}
	}
}

// mentions reports whether text contains name as a whole word, rather than as part of a longer name.
func mentions(text, name string) bool {
	if name == "" {
		return false
	}
	for rest, before := text, byte(' '); ; {
		i := strings.Index(rest, name)
		if i < 0 {
			return false
		}
		if i > 0 {
			before = rest[i-1]
		}
		after := rest[i+len(name):]
		if !isNameByte(before) && (after == "" || !isNameByte(after[0]) ||
			after[0] == '.' && (len(after) == 1 || !isNameByte(after[1]))) {
			return true
		}
		before, rest = rest[i], rest[i+1:]
	}
}

// isNameByte reports whether c can be part of a resource name.
func isNameByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' ||
		c == '-' || c == '_' || c == '.' || c == '/' || c >= 0x80
}
