package ads

import (
	"maps"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// Estimates of the memory that a stream keeps, in bytes.
const (
	nameBytes    = 64        // per entry of a map by name, without the name
	versionBytes = 64        // per entry of a map by ID, with its version
	searchBytes  = 256 << 10 // per search in a rejected route table, with the client's errors
)

// fewMissingNames is the number of nonexistent names that a stream keeps even if its namespace has no room.
const fewMissingNames = 256

// checkMissingNames returns a gRPC status error if the client subscribes to too many nonexistent names. They count for its
// namespace's account if it has one, and otherwise for the server's own limits. subscribed has the last request's names.
func (st *stream) checkMissingNames(t xds.Type, subscribed []string) error {
	st.mu.Lock()
	if t.HasWildcard() && len(st.types[t].missing) > fewMissingNames {
		st.types[t].forgetBeyond(subscribed, st.holding.Room(intake.KnownNames).Bytes)
	}
	st.countMissingLocked()
	missing := st.missingBytes
	st.mu.Unlock()
	if st.holding != nil {
		return st.chargeKept()
	}
	return st.usage.SetMissing(missing)
}

// forgetBeyond drops the subscriptions to those of the names that do not exist and do not fit in room bytes. These are
// clusters or listeners that the view has refused. Ending the stream would only make the client request them again.
func (ts *typeState) forgetBeyond(names []string, room int) {
	forgotten := 0
	for _, name := range names {
		if _, isMissing := ts.missing[name]; !isMissing {
			continue
		}
		room -= 2*nameBytes + len(name)
		if room >= 0 {
			continue
		}
		delete(ts.missing, name)
		forgotten++
		if forgotten > fewMissingNames { // a call may be waiting for the response, but not thousands
			delete(ts.notFound, name)
		}
	}
	if forgotten > fewMissingNames {
		ts.missing, ts.notFound = shrink(ts.missing), shrink(ts.notFound)
	}
}

func (st *stream) numMissingLocked() (n int) {
	for t := range st.types {
		ts := &st.types[t]
		n += len(ts.missing) + len(ts.notFound) + len(ts.unconfirmed)
	}
	return n
}

// countMissingLocked sets missingBytes. missingNames is the largest number of names since the maps were last rebuilt,
// because maps do not shrink.
func (st *stream) countMissingLocked() {
	n := st.numMissingLocked()
	if n < st.missingNames/2 {
		for t := range st.types {
			ts := &st.types[t]
			ts.missing, ts.notFound, ts.unconfirmed = shrink(ts.missing), shrink(ts.notFound), shrink(ts.unconfirmed)
		}
		st.missingNames = 0
	}
	st.missingNames = max(st.missingNames, n)
	total := nameBytes * st.missingNames
	for t := range st.types {
		ts := &st.types[t]
		for name := range ts.missing {
			total += len(name)
		}
		for name := range ts.notFound {
			if _, ok := ts.missing[name]; !ok {
				total += len(name)
			}
		}
		for name, version := range ts.unconfirmed {
			total += len(name) + len(version)
		}
	}
	st.missingBytes = total
}

func shrink[K comparable, V any](m map[K]V) map[K]V {
	if len(m) == 0 {
		return nil
	}
	return maps.Collect(maps.All(m))
}

// chargeKept charges the stream's state to its namespace. It returns a gRPC status error if that has no room.
func (st *stream) chargeKept() error {
	if st.holding == nil {
		return nil
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.holding.Set(st.keptBytesLocked())
}

// chargeIfBlocked is chargeKept for a stream whose client is not reading. Updates make its state grow, but its goroutine
// cannot notice. A refusal ends the stream by itself.
func (st *stream) chargeIfBlocked() {
	if st.holding == nil {
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.sendSince.IsZero() {
		_ = st.holding.Set(st.keptBytesLocked())
	}
}

func (st *stream) keptBytesLocked() int {
	// Names stop being missing when their resources are published, and become missing when their IDs are freed.
	if n := st.numMissingLocked(); n < st.missingNames/2 || n > st.missingNames {
		st.countMissingLocked()
	}
	total := st.missingBytes + st.awaitedCLAs.Bytes() + st.toPad.Bytes()
	for t := range st.types {
		if ts := &st.types[t]; ts.requested {
			total += ts.keptBytes()
		}
	}
	return total
}

// keptBytes returns the memory of the type's state, except for missing names. It rebuilds maps that have shrunk.
func (ts *typeState) keptBytes() int {
	total := ts.subscribed.Bytes() + ts.toSend.Bytes() + ts.toRemove.Bytes() + ts.held.Bytes() + ts.sent.Bytes() +
		ts.acked.ids.Bytes() + ts.carried.Bytes() + ts.rejected.Bytes() + ts.withheld.Bytes()

	entries := len(ts.clientVersions) + len(ts.acceptedVersions) + len(ts.retained) + len(ts.previous)
	if entries < ts.peakEntries/2 {
		ts.clientVersions, ts.acceptedVersions = shrink(ts.clientVersions), shrink(ts.acceptedVersions)
		ts.retained, ts.previous = shrink(ts.retained), shrink(ts.previous)
		ts.peakEntries = 0
	}
	ts.peakEntries = max(ts.peakEntries, entries)
	total += versionBytes * (ts.peakEntries + len(ts.lastSent) + len(ts.inFlightEntries)/2)
	total += memoBytes(ts.memo)

	// The stream may be the last to refer to these earlier versions.
	for _, old := range [...]map[uint32]*table.Entry{ts.retained, ts.previous} {
		for _, e := range old {
			total += e.Size(true)
		}
	}
	if !ts.toSend.IsEmpty() {
		for id, e := range ts.lastSent {
			if ts.toSend.Has(id) {
				total += e.Size(true)
			}
		}
		for _, sent := range ts.inFlightEntries {
			if ts.toSend.Has(sent.id) {
				total += sent.entry.Size(true)
			}
		}
	}
	for _, s := range ts.searches {
		total += searchBytes
		if ts.toSend.Has(s.id) {
			total += len(s.resource.Delta)
		}
	}
	if ts.quarantine != nil {
		total += maxErrorText + 8*ts.withheld.Count()
		for _, r := range ts.quarantine.rejections {
			total += versionBytes + len(r.text)
		}
	}
	return total
}
