package intake

import (
	"context"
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
	} else if err := s.chargeLocked(more, lasting); err != nil {
		s.failLocked(err)
		return err
	}
	h.bytes.Store(int64(bytes))
	return nil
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
