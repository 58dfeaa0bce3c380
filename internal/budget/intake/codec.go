package intake

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// MaxMessage is the maximum size of a client's message in bytes. A client that reconnects with 10,000 names and versions
// sends about 1.3 MB per type. gRPC rejects larger messages by their length prefix, before they are read.
const MaxMessage = 8 << 20

// Codec counts the entries of a message before the embedded codec decodes it; see [DecodedSize].
type Codec struct{ encoding.CodecV2 }

// encoded receives a message without decoding it, so that its stream can first wait for a turn and charge it.
type encoded struct {
	data  mem.BufferSlice
	codec encoding.CodecV2
}

// Unmarshal implements [encoding.CodecV2].
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if e, ok := v.(*encoded); ok {
		data.Ref()
		e.data, e.codec = data, c.CodecV2
		return nil
	}
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	if _, err := DecodedSize(buffer.ReadOnlyData(), m); err != nil {
		return err
	}
	if len(data) > 1 {
		data = mem.BufferSlice{buffer}
	}
	return c.CodecV2.Unmarshal(data, v)
}
