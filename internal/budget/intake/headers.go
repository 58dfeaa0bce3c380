package intake

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Sizes of headers are in bytes, as HTTP/2 counts them.
const (
	// maxHeaderList limits the headers of a request. A sidecar passes on up to 8 MiB from its application.
	maxHeaderList = 16 << 20
	// maxOtherHeaders limits the headers that reach gRPC. Beyond it, only those that the agent uses do, up to
	// maxKeptHeaders. Each of these is cut at maxHeaderValue, which exceeds the longest valid token.
	maxOtherHeaders, maxKeptHeaders, maxHeaderValue = 16 << 10, 96 << 10, 20 << 10
	// headerTableSize is the size of the compression table of a grpc-go server.
	headerTableSize = 4 << 10
	// headerCopies is how often gRPC and the decoder may copy a header, including spare capacity.
	headerCopies = 4
)

// streamHeader passes the number of a stream to its handler, to which gRPC does not reveal the HTTP/2 stream.
const streamHeader = "fingerpost-stream"

var errHeadersTooLarge = errors.New("the request headers are too large")

// headerReader decodes request headers, and encodes those that it keeps without compression.
type headerReader struct {
	framer  *http2.Framer
	decoder *hpack.Decoder
	rewrite func(hpack.HeaderField) hpack.HeaderField // may be nil
	longest int                                       // the longest block so far, for which the decoders keep buffers

	// Of the current request.
	block      []byte
	size, kept int
}

func (r *headerReader) init(in io.Reader, out *bytes.Buffer, rewrite func(hpack.HeaderField) hpack.HeaderField) {
	r.framer = http2.NewFramer(out, in)
	r.framer.SetMaxReadFrameSize(maxFrameSize)
	r.decoder = hpack.NewDecoder(headerTableSize, r.add)
	r.decoder.SetMaxStringLength(maxHeaderList)
	r.rewrite = rewrite
}

func isUsedHeader(name string) bool {
	switch name {
	case "authorization", "content-type", "grpc-encoding", "grpc-timeout", "host":
		return true
	}
	return strings.HasPrefix(name, ":") || strings.HasPrefix(name, "fingerpost-")
}

func (r *headerReader) add(f hpack.HeaderField) {
	r.size += int(f.Size())
	limit := maxOtherHeaders
	if isUsedHeader(f.Name) {
		limit = maxKeptHeaders
		f.Value = f.Value[:min(len(f.Value), maxHeaderValue)]
	}
	if r.kept+int(f.Size()) > limit || f.Name == streamHeader {
		return
	}
	if r.rewrite != nil {
		f = r.rewrite(f)
	}
	r.kept += int(f.Size())
	r.block = appendLiteral(r.block, f.Name, f.Value)
}

// appendLiteral appends a header that is not added to the compression table (RFC 7541, 6.2.2).
func appendLiteral(block []byte, name, value string) []byte {
	const maxPrefix = 1<<7 - 1
	block = append(block, 0)
	for _, text := range [...]string{name, value} {
		block = append(block, byte(min(len(text), maxPrefix)))
		if len(text) >= maxPrefix {
			block = binary.AppendUvarint(block, uint64(len(text)-maxPrefix))
		}
		block = append(block, text...)
	}
	return block
}

// headerFrame is a HEADERS or CONTINUATION frame.
type headerFrame interface {
	HeaderBlockFragment() []byte
	HeadersEnded() bool
}

// readHeaders reads a HEADERS frame with its continuations, opens its stream, and fills c.rewritten.
func (c *conn) readHeaders(h http2.FrameHeader) error {
	r := &c.headers
	defer func() { r.block, r.size, r.kept = nil, 0, 0 }()
	if err := c.readBlock(); err != nil {
		return err
	}
	endsStream := h.Flags.Has(http2.FlagHeadersEndStream)
	err := c.count(streamWork+r.size>>10, func() error {
		if h.StreamID <= c.lastID {
			return nil // gRPC closes the connection
		}
		c.lastID = h.StreamID
		s, err := c.usage.openStreamLocked(h.StreamID, headerCopies*r.kept)
		if err != nil {
			return err
		}
		s.isReadDone = endsStream
		r.block = appendLiteral(r.block, streamHeader, strconv.FormatUint(s.number, 10))
		return nil
	})
	if err != nil {
		return err
	}
	return r.writeBlock(h.StreamID, endsStream)
}

func (c *conn) readBlock() error {
	r := &c.headers
	for length := 0; ; {
		frame, err := r.framer.ReadFrame()
		if err != nil {
			return err
		}
		f := frame.(headerFrame) // the framer rejects other frames within a block
		if _, err := r.decoder.Write(f.HeaderBlockFragment()); err != nil {
			return err
		}
		length += int(frame.Header().Length)
		err = c.count(frameWork(frame.Header()), func() error {
			more := max(length, r.kept, r.longest) - r.longest
			r.longest += more
			return c.usage.chargeLocked(headerCopies*more, inFlight)
		})
		switch {
		case err != nil:
			return err
		case r.size > maxHeaderList:
			return errHeadersTooLarge
		case f.HeadersEnded():
			return r.decoder.Close()
		}
	}
}

func (r *headerReader) writeBlock(streamID uint32, endsStream bool) error {
	const fragmentSize = 4 << 10 // both framers keep a buffer of this size
	block := bytes.NewBuffer(r.block)
	fragment := block.Next(fragmentSize)
	err := r.framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID:      streamID,
		BlockFragment: fragment,
		EndStream:     endsStream,
		EndHeaders:    block.Len() == 0,
	})
	for err == nil && block.Len() > 0 {
		fragment = block.Next(fragmentSize)
		err = r.framer.WriteContinuation(streamID, block.Len() == 0, fragment)
	}
	return err
}
