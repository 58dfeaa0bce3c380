package cancellation

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
)

const (
	// maxWinners limits the attempts that wait for their losers. A retry has none, and is eventually pushed out.
	maxWinners = 64
	// cancelDelay is how long a busy client may take to cancel the other attempts after one has got a response.
	cancelDelay = 500 * time.Millisecond
)

// Hedges recognizes the hedges of a client's gRPC library in one access log stream. A sidecar's own hedges are attempts
// of one call, and have no entries.
//
// Only the later attempts of a call have a header. A first attempt has lost if it is canceled just after a later attempt
// of the same method got a response. If no attempt gets one, the first stands for the call. The zero value is ready to use.
type Hedges struct {
	winners []winner // oldest first
}

// winner is a later attempt that got a response.
type winner struct {
	method                uint64
	start, responded, end time.Time
}

// Add records the later attempts among some calls. It must get all calls of a message before [Hedges.IsHedge], because a
// loser can end before its winner.
func (h *Hedges) Add(calls []*decode.Call) {
	h.winners = slices.Delete(h.winners, 0, max(len(h.winners)-maxWinners, 0))
	for _, c := range calls {
		if c.IsLaterAttempt && c.HasResponse {
			h.winners = append(h.winners, winner{
				method:    decode.Hash(c.Authority, c.Path),
				start:     c.Start,
				responded: c.Start.Add(c.AttemptStart + c.FirstResponse),
				end:       c.Start.Add(c.Duration),
			})
		}
	}
}

// IsHedge reports whether a canceled call is an attempt for which another attempt stands. Each winner excuses one call.
func (h *Hedges) IsHedge(c *decode.Call) bool {
	if c.IsLaterAttempt {
		return true
	}
	if c.HasResponse || len(h.winners) == 0 {
		return false
	}
	method, canceled := decode.Hash(c.Authority, c.Path), c.Start.Add(c.Duration)
	i := slices.IndexFunc(h.winners, func(w winner) bool {
		isInTime := !canceled.Before(w.responded) && canceled.Before(w.end.Add(cancelDelay))
		return w.method == method && !w.start.Before(c.Start) && isInTime
	})
	if i < 0 {
		return false
	}
	h.winners = slices.Delete(h.winners, i, i+1)
	return true
}

// Size estimates the memory in bytes.
func (h *Hedges) Size() int {
	const winnerBytes = 80
	return winnerBytes * cap(h.winners)
}
