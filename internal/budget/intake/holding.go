package intake

import (
	"context"
	"math"
	"sync/atomic"
)

// holdingStep is the unit in which a holding is charged, so that small changes take no lock.
const holdingStep = 2 << 10

// Holding is memory that a handler keeps for its client. It is released with the stream. All methods are safe for
// concurrent use, and do nothing on a nil Holding.
type Holding struct {
	stream *stream
	bytes  atomic.Int64 // written with Budget.mu held
}

// NewHolding returns an empty holding of a call, or nil if its server has no budget. ctx may be nil.
func NewHolding(ctx context.Context) *Holding {
	if ctx == nil || streamOf(ctx) == nil {
		return nil
	}
	return &Holding{stream: streamOf(ctx)}
}

// Set changes the size of the holding. If the tenant has no room, it fails the stream and returns a gRPC status error.
func (h *Holding) Set(bytes int) error {
	bytes = (bytes + holdingStep - 1) / holdingStep * holdingStep
	if h == nil || h.bytes.Load() == int64(bytes) {
		return nil
	}
	s := h.stream
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	more := bytes - int(h.bytes.Load())
	if more <= 0 {
		s.refundLocked(-more)
	} else if err := s.chargeLocked(more, established); err != nil {
		s.failLocked(err)
		return err
	}
	h.bytes.Store(int64(bytes))
	return nil
}

// SetUpTo is like [Holding.Set] for memory that the handler can give up. It charges what fits, and returns the rest.
func (h *Holding) SetUpTo(bytes int) (excess int) {
	bytes = (bytes + holdingStep - 1) / holdingStep * holdingStep
	if h == nil || h.bytes.Load() == int64(bytes) {
		return 0
	}
	s := h.stream
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	more := bytes - int(h.bytes.Load())
	if more <= 0 {
		s.refundLocked(-more)
		h.bytes.Store(int64(bytes))
		return 0
	}
	fits := min(more, s.budget().roomLocked(s.connection.account, lasting).Bytes)
	for fits > 0 {
		step := min(fits, largeMessage) // a larger charge would count the large messages, unlike the room
		if s.chargeLocked(step, lasting) != nil {
			break
		}
		h.bytes.Add(int64(step))
		fits -= step
		more -= step
	}
	return more
}

// Room returns how much the holding's tenant may add at a level. A nil Holding has unlimited room.
func (h *Holding) Room(l Level) Room {
	if h == nil {
		return Room{Bytes: math.MaxInt}
	}
	b := h.stream.budget()
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.roomLocked(h.stream.connection.account, l)
}

// Fail ends the holding's stream with a gRPC status error.
func (h *Holding) Fail(err error) {
	if h == nil {
		return
	}
	h.stream.budget().mu.Lock()
	defer h.stream.budget().mu.Unlock()
	h.stream.failLocked(err)
}
