package intake

import (
	"context"
	"encoding/binary"
	"net"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// streamBytes covers the goroutines and the state of an idle stream.
	streamBytes = 24 << 10
	// messageBytes is the size of an entry in stream.messages, including the slice's spare capacity.
	messageBytes = 48
	// prefixSize is the size of the flag and the length before each gRPC message.
	prefixSize = 5
	// handlerWait is how long a stream that its client has closed remains available to a handler that has yet to start.
	handlerWait = time.Second
	// failureWait is how long the handler of a failed stream has to return before its connection is closed.
	failureWait = 5 * time.Second
)

// stream is the usage of one HTTP/2 stream. It is released once it is closed on the wire and its handler has returned:
// gRPC keeps the buffers of a stream whose client does not read, and a handler can outlive its connection.
type stream struct {
	connection *connection
	id         uint32
	number     uint64        // unique in the budget
	changed    chan struct{} // capacity 1: a message has begun, or the stream has ended or failed

	// Budget.mu guards the fields below.
	bytes      int
	handler    handlerState
	isReadDone bool // the client sends no more messages
	isClosed   bool
	isReleased bool
	failure    error
	writtenOff int // its part of Budget.writtenOff
	turn       turn

	messages   []message // that the handler has not received; the last may be incomplete
	prefix     [prefixSize]byte
	prefixLen  int
	missing    int // bytes of the last message
	frameBytes int // charged for the frames since the last complete message
	decoded    int // charged for the message that is being handled
	passing    int // the part of decoded; see largeMessage

	responses []response // see responses.go
}

type handlerState uint8

const (
	handlerAwaited handlerState = iota
	handlerRunning
	handlerReturned
)

// message is a request of which at least the prefix has arrived.
type message struct {
	length       int
	bytes        int // charged until the handler has received it
	isCompressed bool
}

func (c *connection) openStreamLocked(id uint32, headerBytes int) (*stream, error) {
	if c.isClosed {
		return nil, net.ErrClosed
	}
	b := c.budget
	s := &stream{connection: c, id: id, number: b.lastNumber + 1, changed: make(chan struct{}, 1)}
	// The stream is admitted in its handler, where a refusal can have a status.
	if err := s.chargeLocked(streamBytes+headerBytes, inFlight); err != nil {
		return nil, err
	}
	b.lastNumber = s.number
	c.streams[id] = s
	b.streams[s.number] = s
	return s, nil
}

type streamKey struct{}

// streamOf returns nil if the call's server has no budget.
func streamOf(ctx context.Context) *stream {
	s, _ := ctx.Value(streamKey{}).(*stream)
	return s
}

func (s *stream) budget() *Budget { return s.connection.budget }

func (s *stream) chargeLocked(bytes int, l Level) error {
	if s.isReleased {
		return net.ErrClosed
	}
	if err := s.connection.chargeLocked(bytes, l); err != nil {
		return err
	}
	s.bytes += bytes
	return nil
}

func (s *stream) refundLocked(bytes int) {
	if !s.isReleased {
		s.bytes -= bytes
		s.connection.addLocked(-bytes)
	}
}

// chargeFrameLocked charges the buffer in which gRPC keeps a DATA frame.
func (s *stream) chargeFrameLocked(length int) error {
	const overhead = 128
	const fullFrame = 16 << 10 // the usual length, and exactly a size class
	bytes := overhead + min(allocated(length), fullFrame)
	s.frameBytes += bytes
	return s.chargeLocked(bytes, inFlight)
}

// scanLocked finds the messages in the next bytes of the stream's data.
func (s *stream) scanLocked(data []byte) error {
	for len(data) > 0 {
		if s.missing == 0 {
			n := copy(s.prefix[s.prefixLen:], data)
			data = data[n:]
			s.prefixLen += n
			if s.prefixLen < prefixSize {
				return nil
			}
			if err := s.beginMessageLocked(); err != nil {
				return err
			}
		}
		n := min(s.missing, len(data))
		data = data[n:]
		s.missing -= n
		if last := len(s.messages) - 1; s.missing == 0 && last >= 0 {
			s.messages[last].bytes += s.frameBytes
			s.frameBytes = 0
		}
	}
	return nil
}

func (s *stream) beginMessageLocked() error {
	s.prefixLen = 0
	s.missing = int(binary.BigEndian.Uint32(s.prefix[1:]))
	s.messages = append(s.messages, message{length: s.missing, bytes: messageBytes, isCompressed: s.prefix[0] != 0})
	notify.Wake(s.changed)
	return s.chargeLocked(messageBytes, inFlight)
}

// takeMessageLocked releases the oldest message.
func (s *stream) takeMessageLocked() {
	if len(s.messages) == 0 {
		return
	}
	s.refundLocked(s.messages[0].bytes)
	const smallQueue = 4
	if len(s.messages) > 1 {
		s.messages = s.messages[1:]
	} else if cap(s.messages) <= smallQueue {
		s.messages = s.messages[:0]
	} else {
		s.messages = nil
	}
}

func (s *stream) endReadingLocked() {
	s.isReadDone = true
	notify.Wake(s.changed)
}

// side is one end of a connection.
type side bool

const byClient, byServer side = true, false

// closeLocked records that the stream has ended on the wire.
func (s *stream) closeLocked(by side) {
	if s.isClosed {
		return
	}
	s.isClosed = true
	s.endReadingLocked()
	switch {
	case s.handler == handlerRunning:
	case s.handler == handlerAwaited && by == byClient: // an exiting sidecar sends its last report like this
		time.AfterFunc(handlerWait, s.releaseIfAwaited)
	default:
		s.releaseLocked()
	}
}

func (s *stream) releaseIfAwaited() {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	if s.handler == handlerAwaited {
		s.releaseLocked()
	}
}

func (s *stream) releaseLocked() {
	if s.isReleased {
		return
	}
	s.dropResponsesLocked()
	s.endPassingLocked()
	s.refundLocked(s.bytes)
	s.isReleased, s.isClosed = true, true
	s.endReadingLocked()
	delete(s.budget().streams, s.number)
	delete(s.connection.streams, s.id)
	s.connection.releaseIfDoneLocked()
}

func (s *stream) endPassingLocked() {
	s.connection.addPassingLocked(-s.passing)
	s.passing = 0
}

// failLocked makes the stream's next receive fail. If the handler is blocked by its client, the connection is closed.
func (s *stream) failLocked(err error) {
	if s.failure != nil {
		return
	}
	s.failure = err
	notify.Wake(s.changed)
	time.AfterFunc(failureWait, func() {
		s.budget().mu.Lock()
		isBlocked := s.handler == handlerRunning && !s.isClosed
		s.budget().mu.Unlock()
		if isBlocked {
			s.connection.disconnect(err)
		}
	})
}

// Identify tells the budget more about the client of a call; see [TenantOf]. It returns a gRPC status error if the
// tenant has no room for the connection. Like all functions for calls, it does nothing if the server has no budget.
func Identify(ctx context.Context, t Tenant) error {
	s := streamOf(ctx)
	if s == nil {
		return nil
	}
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	return s.connection.moveLocked(t)
}
