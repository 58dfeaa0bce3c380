package intake

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc/mem"
)

const (
	// maxSendWait limits that wait, because some of the tenant's clients may never read.
	maxSendWait = 3 * time.Second
	// minSharedBuffer is the size from which a buffer is charged only once, however many responses contain it.
	minSharedBuffer = 4 << 10
	// responseBytes is the overhead of a queued response, and bufferBytes that of each of its buffers.
	responseBytes, bufferBytes = 256, 64
)

// response is a message that gRPC has not written yet. It is charged to the account directly, not to its connection.
type response struct {
	account *account
	unsent  int            // bytes on the wire
	own     int            // charged for this response only
	shared  []sharedBuffer // counted in account.buffers
}

// sharedBuffer identifies bytes that several responses may contain. They can be part of a larger array.
type sharedBuffer struct {
	first  *byte
	length int
}

// Encoder is a response that is already encoded. Its handler must pass it to [Queue] before it is sent.
type Encoder interface{ Encode() mem.BufferSlice }

// Queue charges a call's next response until it has been written. It returns a gRPC status error if there is no room.
func Queue(ctx context.Context, e Encoder) error {
	s := streamOf(ctx)
	if s == nil {
		return nil
	}
	r := response{unsent: prefixSize, own: responseBytes}
	for _, buffer := range e.Encode() {
		r.unsent += buffer.Len()
		r.own += bufferBytes
		if buffer.Len() >= minSharedBuffer {
			r.shared = append(r.shared, sharedBuffer{&buffer.ReadOnlyData()[0], buffer.Len()})
		} else {
			r.own += buffer.Len()
		}
	}
	return s.queue(r)
}

func (s *stream) queue(r response) error {
	b := s.budget()
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.isReleased {
		return net.ErrClosed
	}
	a := s.connection.account
	r.account = a
	r.retainLocked(b)
	s.responses = append(s.responses, r)
	return b.makeRoomLocked(s.connection, 0, inFlight)
}

func (r *response) retainLocked(b *Budget) {
	a, bytes := r.account, r.own
	for _, buffer := range r.shared {
		if a.buffers[buffer] == 0 {
			bytes += buffer.length
		}
		a.buffers[buffer]++
	}
	a.unsent += bytes
	b.addLocked(a, bytes)
}

func (r *response) releaseLocked(b *Budget) {
	a, bytes := r.account, r.own
	for _, buffer := range r.shared {
		a.buffers[buffer]--
		if a.buffers[buffer] == 0 {
			delete(a.buffers, buffer)
			bytes += buffer.length
		}
	}
	if limit := b.maxUnsent(); a.unsent > limit && a.unsent-bytes <= limit {
		a.sent.Notify()
	}
	a.unsent -= bytes
	b.addLocked(a, -bytes)
	b.dropIfUnusedLocked(a)
}

// countSentLocked releases the responses that a written DATA frame has completed.
func (s *stream) countSentLocked(length int) {
	for length > 0 && len(s.responses) > 0 {
		r := &s.responses[0]
		n := min(length, r.unsent)
		length -= n
		r.unsent -= n
		if r.unsent == 0 {
			r.releaseLocked(s.budget())
			*r = response{}
			s.responses = s.responses[1:]
		}
	}
}

func (s *stream) dropResponsesLocked() {
	for i := range s.responses {
		s.responses[i].releaseLocked(s.budget())
	}
	s.responses = nil
}

// WaitToSend waits for a limited time while the tenant of a call has many unsent responses.
func WaitToSend(ctx context.Context) {
	s := streamOf(ctx)
	if s == nil {
		return
	}
	var timeout <-chan time.Time
	for sent := s.sendBlocker(); sent != nil; sent = s.sendBlocker() {
		if timeout == nil {
			timeout = time.After(maxSendWait)
		}
		select {
		case <-sent:
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// maxUnsent returns the size of a tenant's unsent responses above which its streams wait before they build more.
func (b *Budget) maxUnsent() int { return b.share / 8 }

// sendBlocker returns nil if the stream may build responses, or else a channel that is closed when it may.
func (s *stream) sendBlocker() <-chan struct{} {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	if a := s.connection.account; a.unsent > s.budget().maxUnsent() {
		return a.sent.Changed()
	}
	return nil
}
