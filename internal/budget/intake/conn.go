package intake

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	frameHeaderSize = 9
	// maxFrameSize is the limit of a grpc-go server, in bytes.
	maxFrameSize = 16 << 10
	// maxSettingsSize limits a SETTINGS frame, because gRPC queues these frames. HTTP/2 has fewer than 10 settings.
	maxSettingsSize = 6 * 64
	// writeBufferSize is the size of gRPC's write buffer, which a connection holds while it writes.
	writeBufferSize = 32 << 10
)

var errFrameTooLarge = errors.New("the HTTP/2 frame is too large")

// conn is the server's end of an HTTP/2 connection. gRPC buffers what arrives without asking the application, and has no
// hook for it, so conn follows the frames in both directions. It changes only request headers. Neither Read nor Write
// may be called concurrently with itself.
type conn struct {
	net.Conn
	usage     *connection
	closeOnce sync.Once

	// Read owns these fields.
	in        *bufio.Reader
	unchanged int          // bytes to pass on before the next frame
	rewritten bytes.Buffer // frames to pass on before the next frame
	data      dataFrame
	headers   headerReader
	lastID    uint32

	// Write owns these fields.
	header    [frameHeaderSize]byte
	headerLen int
	payload   int // bytes until the next frame

	// Budget.mu guards these fields.
	isBacklogged bool // gRPC may have frames queued
	abandoned    int  // charged for streams that the client reset meanwhile, whose frames may be among them
}

// dataFrame is the unread part of a DATA frame.
type dataFrame struct {
	stream        *stream // nil if gRPC discards the frame
	skip, payload int     // bytes
	endsStream    bool
}

func newConn(raw net.Conn, usage *connection, rewrite func(hpack.HeaderField) hpack.HeaderField) *conn {
	c := &conn{Conn: raw, usage: usage, in: bufio.NewReader(raw), unchanged: len(http2.ClientPreface)}
	c.headers.init(c.in, &c.rewritten, rewrite)
	return c
}

// Close implements [net.Conn].
func (c *conn) Close() error {
	c.closeOnce.Do(c.usage.close)
	return c.Conn.Close()
}

// Read implements [net.Conn].
func (c *conn) Read(p []byte) (int, error) {
	if c.unchanged == 0 && c.rewritten.Len() == 0 {
		if err := c.nextFrame(); err != nil {
			return 0, err
		}
	}
	if c.rewritten.Len() > 0 {
		return c.rewritten.Read(p)
	}
	n, err := c.in.Read(p[:min(len(p), c.unchanged)])
	c.unchanged -= n
	if c.data.stream != nil {
		if err := c.scanData(p[:n]); err != nil {
			return 0, err
		}
	}
	return n, err
}

func parseFrameHeader(b []byte) http2.FrameHeader {
	return http2.FrameHeader{
		Length:   binary.BigEndian.Uint32(b) >> 8,
		Type:     http2.FrameType(b[3]),
		Flags:    http2.Flags(b[4]),
		StreamID: binary.BigEndian.Uint32(b[5:]) &^ (1 << 31),
	}
}

// nextFrame sets c.unchanged or fills c.rewritten.
func (c *conn) nextFrame() error {
	c.rewritten, c.data = bytes.Buffer{}, dataFrame{}
	start, err := c.in.Peek(frameHeaderSize)
	if err != nil {
		return err
	}
	h := parseFrameHeader(start)
	switch {
	case h.Length > maxFrameSize, h.Type == http2.FrameSettings && h.Length > maxSettingsSize:
		return errFrameTooLarge
	case h.Type == http2.FrameHeaders:
		return c.readHeaders(h)
	case h.Type == http2.FrameData:
		if err := c.beginData(h); err != nil {
			return err
		}
	}
	c.unchanged = frameHeaderSize + int(h.Length)
	return c.count(frameWork(h), func() error {
		s := c.usage.streams[h.StreamID]
		switch {
		case s == nil || s.isClosed:
		case h.Type == http2.FrameData:
			c.data.stream = s
			return s.chargeFrameLocked(int(h.Length))
		case h.Type == http2.FrameRSTStream:
			c.resetLocked(s)
		}
		return nil
	})
}

func frameWork(h http2.FrameHeader) int { return 1 + int(h.Length)>>10 }

// count calls f with Budget.mu held, and then pauses if the tenant is ahead of its rate. An error ends the connection.
func (c *conn) count(work int, f func() error) error {
	b := c.usage.budget
	var pause time.Duration
	b.mu.Lock()
	a := c.usage.account
	if work > 0 {
		pause = a.addWorkLocked(work)
	}
	err := f()
	b.mu.Unlock()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		b.logClosed(a.tenant, err)
	}
	time.Sleep(pause)
	return err
}

func (c *conn) beginData(h http2.FrameHeader) error {
	c.data = dataFrame{skip: frameHeaderSize, payload: int(h.Length), endsStream: h.Flags.Has(http2.FlagDataEndStream)}
	if !h.Flags.Has(http2.FlagDataPadded) || h.Length == 0 {
		return nil
	}
	start, err := c.in.Peek(frameHeaderSize + 1)
	if err != nil {
		return err
	}
	c.data.skip++
	c.data.payload = max(c.data.payload-1-int(start[frameHeaderSize]), 0)
	return nil
}

// scanData follows the next bytes of a DATA frame.
func (c *conn) scanData(p []byte) error {
	d := &c.data
	skipped := min(d.skip, len(p))
	d.skip -= skipped
	p = p[skipped:min(len(p), skipped+d.payload)]
	d.payload -= len(p)
	endsStream := d.endsStream && c.unchanged == 0
	if len(p) == 0 && !endsStream {
		return nil
	}
	return c.count(0, func() error {
		if d.stream.isReleased {
			return nil
		}
		if endsStream {
			d.stream.endReadingLocked()
		}
		return d.stream.scanLocked(p)
	})
}

// resetLocked closes a stream that the client has reset.
func (c *conn) resetLocked(s *stream) {
	if c.isBacklogged {
		bytes := s.bytes
		for i := range s.responses {
			bytes += s.responses[i].unsent
		}
		c.abandoned += bytes
		c.usage.addLocked(bytes)
	}
	s.closeLocked(byClient)
}

// Write implements [net.Conn].
func (c *conn) Write(p []byte) (int, error) {
	b := c.usage.budget
	isFull := len(p) >= writeBufferSize // otherwise gRPC has nothing left to write
	b.mu.Lock()
	if !isFull {
		c.usage.addLocked(-c.abandoned)
		c.abandoned = 0
	}
	c.isBacklogged = true
	c.usage.addLocked(writeBufferSize)
	c.scanWrittenLocked(p)
	b.mu.Unlock()

	n, err := c.Conn.Write(p)

	b.mu.Lock()
	c.isBacklogged = isFull
	c.usage.addLocked(-writeBufferSize)
	b.mu.Unlock()
	return n, err
}

// scanWrittenLocked follows the next bytes that the server writes.
func (c *conn) scanWrittenLocked(p []byte) {
	for len(p) > 0 {
		skipped := min(c.payload, len(p))
		c.payload -= skipped
		copied := copy(c.header[c.headerLen:], p[skipped:])
		c.headerLen += copied
		p = p[skipped+copied:]
		if c.headerLen < frameHeaderSize {
			return
		}
		h := parseFrameHeader(c.header[:])
		c.headerLen, c.payload = 0, int(h.Length)
		isTrailers := h.Type == http2.FrameHeaders && h.Flags.Has(http2.FlagHeadersEndStream)
		switch s := c.usage.streams[h.StreamID]; {
		case s == nil:
		case h.Type == http2.FrameData:
			s.countSentLocked(int(h.Length))
		case h.Type == http2.FrameRSTStream, isTrailers:
			s.closeLocked(byServer)
		}
	}
}
