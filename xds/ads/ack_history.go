package ads

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// maxLatestAcks is the number of resources of a type whose time of acknowledgement a stream
// knows exactly.
const maxLatestAcks = 128

// ackHistory is which resources of one type the client has acknowledged in some version, or has
// from an earlier stream.
type ackHistory struct {
	ids      table.IDSet
	latest   []ackTime // the latest acknowledgements, the oldest first
	othersBy time.Time // when all other resources had been acknowledged; zero: before the stream
}

type ackTime struct {
	id uint32
	at int64 // Unix time in nanoseconds
}

// add stores the acknowledgement of a response that carried some resources; held is what the
// client has after it.
func (h *ackHistory) add(carried, held table.IDSet, now time.Time) {
	h.ids.Unite(carried)
	h.ids.Intersect(held)
	if carried.Count() > maxLatestAcks {
		h.latest, h.othersBy = nil, now
		return
	}
	for id := range carried.All() {
		h.latest = append(h.latest, ackTime{id, now.UnixNano()})
	}
	if over := len(h.latest) - 2*maxLatestAcks; over > 0 {
		over += maxLatestAcks
		h.othersBy = time.Unix(0, h.latest[over-1].at)
		h.latest = slices.Delete(h.latest, 0, over)
	}
}

// since returns when the resource was acknowledged last, and whether that time is exact.
func (h *ackHistory) since(id uint32) (time.Time, bool) {
	for _, a := range slices.Backward(h.latest) {
		if a.id == id {
			return time.Unix(0, a.at), true
		}
	}
	return h.othersBy, false
}
