package table

import (
	"slices"
	"sync"
	"weak"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/clientkey"
)

// Response is a delta or SotW response. Its encoded resources are shared by all clients and are not copied until they
// are written to a connection.
type Response struct {
	Type       xds.Type
	Version    string // version_info or system_version_info
	Nonce      string
	Resources  mem.BufferSlice // encoded, see [BodyCache]
	Count      int             // number of resources
	Removed    []string        // delta only
	Identifier string          // SotW only: control_plane.identifier, if any

	// The arguments of [Response.SetRewrittenEntries].
	node    string
	entries []*Entry
	rewrite func(*xds.Resource) (*xds.Resource, error)
}

// SetEntries sets the resources of a response to the client with the given node id; see [BodyCache.BuffersFor].
func (r *Response) SetEntries(c *BodyCache, node string, entries []*Entry, size int, delta bool) {
	r.Resources, r.Count = c.BuffersFor(node, entries, size, delta), len(entries)
}

// SetRewrittenEntries is like [Response.SetEntries], for a client that gets the result of rewrite in place of each
// resource, under the same version. The response is complete only after [Response.Rewrite].
func (r *Response) SetRewrittenEntries(node string, entries []*Entry, rewrite func(*xds.Resource) (*xds.Resource, error)) {
	r.Count = len(entries)
	r.node = node
	r.entries = slices.Clone(entries)
	r.rewrite = rewrite
}

// SetPieces sets a single resource, whose encoding is the concatenation of pieces. It does not copy them.
func (r *Response) SetPieces(name, version string, pieces [][]byte, delta bool) {
	const urlField, versionField, contentField, nameField = 1, 1, 2, 3
	text := func(b []byte, n protowire.Number, s string) []byte {
		return protowire.AppendString(protowire.AppendTag(b, n, protowire.BytesType), s)
	}
	size := 0
	for _, p := range pieces {
		size += len(p)
	}
	// The content is field 2 of Any, Resource and both responses, and it ends with the pieces.
	wrap := func(fields, head []byte) []byte {
		fields = protowire.AppendTag(fields, contentField, protowire.BytesType)
		return append(protowire.AppendVarint(fields, uint64(len(head)+size)), head...)
	}
	head := wrap(text(nil, urlField, r.Type.URL()), nil)
	if delta {
		head = wrap(text(text(nil, nameField, name), versionField, version), head)
	}
	r.Resources, r.Count = mem.BufferSlice{mem.SliceBuffer(wrap(nil, head))}, 1
	for _, p := range pieces {
		r.Resources = append(r.Resources, mem.SliceBuffer(p))
	}
}

// Rewrite does the work of [Response.SetRewrittenEntries], if there is any. It needs no locks.
func (r *Response) Rewrite(delta bool) error {
	if len(r.entries) == 0 {
		return nil
	}
	var all []byte
	for _, e := range r.entries {
		own, err := r.rewrite(e.Resource)
		if err != nil {
			return err
		}
		own = own.WithVersion(e.Resource.Version)
		if delta {
			all = append(all, own.Delta...)
		} else {
			all = append(all, own.SotW...)
		}
	}
	r.Resources = mem.BufferSlice{mem.SliceBuffer(clientkey.Replace(all, r.node))}
	r.entries = nil
	return nil
}

// GetTypeUrl returns the type URL, like the getter of the generated messages.
func (r *Response) GetTypeUrl() string { return r.Type.URL() }

// Encode returns the encoded message. Protobuf fields may appear in any order, so the other fields are appended after
// the resources. Version, type URL and nonce have the same field numbers in delta and SotW.
func (r *Response) Encode() mem.BufferSlice {
	const versionField, urlField, nonceField, removedField, controlPlaneField, identifierField = 1, 4, 5, 6, 6, 1
	b := make([]byte, 0, 128) // enough unless resources were removed
	text := func(n protowire.Number, s string) {
		b = protowire.AppendTag(b, n, protowire.BytesType)
		b = protowire.AppendString(b, s)
	}
	text(versionField, r.Version)
	text(urlField, r.Type.URL())
	text(nonceField, r.Nonce)
	for _, name := range r.Removed {
		text(removedField, name)
	}
	if r.Identifier != "" {
		b = protowire.AppendTag(b, controlPlaneField, protowire.BytesType)
		b = protowire.AppendVarint(b, uint64(protowire.SizeTag(identifierField)+protowire.SizeBytes(len(r.Identifier))))
		text(identifierField, r.Identifier)
	}
	return append(r.Resources, mem.SliceBuffer(b))
}

// Codec encodes a [*Response] and decodes long delta requests. The embedded codec handles all other
// messages.
type Codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	if r, ok := v.(*Response); ok {
		return r.Encode(), nil
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2. For a long delta request it preallocates the slice of subscribed names,
// because growing the slice would allocate more than the names themselves.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	const longRequest, subscribeField = 1 << 10, 3
	req, ok := v.(*discovery.DeltaDiscoveryRequest)
	if !ok || data.Len() < longRequest {
		return c.CodecV2.Unmarshal(data, v)
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	names := 0
	for b := buffer.ReadOnlyData(); len(b) > 0; {
		field, _, size := protowire.ConsumeField(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if field == subscribeField {
			names++
		}
		b = b[size:]
	}
	*req = discovery.DeltaDiscoveryRequest{ResourceNamesSubscribe: make([]string, 0, names)}
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(buffer.ReadOnlyData(), req)
}

// maxBuffers is the maximum number of resources that are sent as separate buffers. gRPC reuses its buffer list up to
// this length, and allocates a new list per frame beyond it.
const maxBuffers = 64

// BodyCache concatenates the resources of a long response into one buffer. Clients that connect at the same time
// receive the same resources and share that buffer. The cache holds weak pointers, so a buffer is freed with the last
// response that uses it.
type BodyCache struct {
	// mu guards the recent buffers.
	mu     sync.Mutex
	recent [32]weak.Pointer[body]
	next   int // next index of recent to overwrite
}

type body struct {
	entries []*Entry
	delta   bool
	bytes   []byte
}

// Buffers returns the encoded resources of a response, which total size bytes. The result has capacity for one more
// buffer. The caller may reuse entries.
func (c *BodyCache) Buffers(entries []*Entry, size int, delta bool) mem.BufferSlice {
	if len(entries) <= maxBuffers {
		buffers := make(mem.BufferSlice, 0, len(entries)+1)
		for _, e := range entries {
			buffers = append(buffers, e.body(delta))
		}
		return buffers
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.recent {
		if b := c.recent[i].Value(); b != nil && b.delta == delta && slices.Equal(b.entries, entries) {
			return b.buffers()
		}
	}
	b := &body{entries: slices.Clone(entries), delta: delta, bytes: make([]byte, 0, size)}
	for _, e := range entries {
		b.bytes = append(b.bytes, e.body(delta).ReadOnlyData()...)
	}
	c.recent[c.next] = weak.Make(b)
	c.next = (c.next + 1) % len(c.recent)
	return b.buffers()
}

// BuffersFor is like [BodyCache.Buffers] for the client with the given node id. If a resource depends on the client,
// the result is a copy that is not shared.
func (c *BodyCache) BuffersFor(node string, entries []*Entry, size int, delta bool) mem.BufferSlice {
	buffers := c.Buffers(entries, size, delta)
	if !slices.ContainsFunc(entries, func(e *Entry) bool { return e.perClient }) {
		return buffers
	}
	return append(buffers[:0], mem.SliceBuffer(clientkey.Replace(buffers.Materialize(), node)))
}

// buffers returns a single buffer. Its pointer to b.bytes keeps b alive.
func (b *body) buffers() mem.BufferSlice {
	return append(make(mem.BufferSlice, 0, 2), mem.NewBuffer(&b.bytes, noPool{}))
}

// noPool is a buffer pool that never reuses the bytes, since other responses share them.
type noPool struct{}

func (noPool) Get(int) *[]byte { panic("noPool has no buffers") }
func (noPool) Put(*[]byte)     {}
