package intake

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/status"
)

const (
	// maxReceivingBytes limits the long messages that a tenant sends at a time. Flow control holds back the others.
	maxReceivingBytes = 8 << 20
	// longMessage is the length above which a message can exceed a stream's flow control window.
	longMessage = 64 << 10
	// maxHandlingBytes limits the encoded size of a tenant's messages that are decoded and handled at a time, and
	// maxHandling their number. A longer message is handled alone.
	maxHandlingBytes, maxHandling = 2 << 20, 4
	// maxReceivingTurn is how long a client's turn lasts at most, so that a frozen client does not block the others of
	// its namespace. maxHandlingTurn does the same for a handler, which should call [Yield] instead.
	maxReceivingTurn, maxHandlingTurn = time.Second, 10 * time.Second
)

// turn is a stream's part of one of its account's semaphores.
type turn struct {
	of     *semaphore.Weighted // nil between turns
	weight int64
	expiry *time.Timer
}

// beginReceiving waits until the stream may receive a long message.
func (s *stream) beginReceiving(ctx context.Context, length int) error {
	receiving := func(a *account) *semaphore.Weighted { return a.receiving }
	return s.beginTurn(ctx, receiving, min(length, maxReceivingBytes), maxReceivingTurn)
}

// beginHandling waits until the stream may decode and handle a message.
func (s *stream) beginHandling(ctx context.Context, length int) error {
	weight := min(max(length, maxHandlingBytes/maxHandling), maxHandlingBytes)
	return s.beginTurn(ctx, func(a *account) *semaphore.Weighted { return a.handling }, weight, maxHandlingTurn)
}

// beginTurn keeps the previous turn while it waits for the next.
func (s *stream) beginTurn(
	ctx context.Context, pick func(*account) *semaphore.Weighted, bytes int, limit time.Duration,
) error {
	b, weight := s.budget(), int64(bytes)
	b.mu.Lock()
	of := pick(s.connection.account)
	if s.turn.of != nil {
		s.turn.expiry.Stop()
	}
	b.mu.Unlock()
	// Acquire fails for a canceled call even if there is room, which would lose the call's last message.
	if !of.TryAcquire(weight) {
		if err := of.Acquire(ctx, weight); err != nil {
			return status.FromContextError(err).Err()
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s.endTurnLocked()
	s.turn.of, s.turn.weight = of, weight
	switch {
	case s.handler == handlerReturned:
		s.endTurnLocked()
	case s.turn.expiry == nil:
		s.turn.expiry = time.AfterFunc(limit, s.endTurn)
	default:
		s.turn.expiry.Reset(limit)
	}
	return nil
}

func (s *stream) endTurn() {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	s.endTurnLocked()
}

func (s *stream) endTurnLocked() {
	if s.turn.of == nil {
		return
	}
	s.turn.of.Release(s.turn.weight)
	s.turn.of = nil
	if s.turn.expiry != nil {
		s.turn.expiry.Stop()
	}
}

// Yield ends the turn in which a call handles its last message. A handler calls it before it waits. Otherwise the turn
// ends with the next receive.
func Yield(ctx context.Context) {
	if s := streamOf(ctx); s != nil {
		s.endTurn()
	}
}
