package intake

import (
	"reflect"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	// maxDecodedBytes limits the memory of one decoded message. An empty entry has 2 bytes on the wire, and up to several
	// hundred in memory. The statistics of a sidecar grow about sixfold.
	maxDecodedBytes = 64 << 20
	// maxDepth limits the nesting of messages, because each level takes stack space.
	maxDepth = 100
)

// Estimates of what Go's protobuf runtime allocates, in bytes.
const (
	allocationBytes = 16  // the smallest allocation: an optional scalar, a short string, or the wrapper of a oneof
	mapBytes        = 400 // a map with its first group of slots
	mapEntryBytes   = 96
	listGrowth      = 3  // the old and the new array of a growing list, per element
	anyGrowth       = 64 // of the value of an Any, if a handler unpacks it. Its type can change in a later field.
)

// layout is the memory that the fields of a message type take.
type layout struct {
	size   int
	fields map[protowire.Number]fieldLayout
}

type fieldLayout struct {
	wireType protowire.Type
	each     int     // bytes per occurrence
	growth   int     // bytes per byte of a length-delimited value that is not a message; 0 for a scalar
	message  *layout // nil unless the field is a message or a map
	isMap    bool
}

// layouts caches the *layout of each [protoreflect.MessageDescriptor].
var layouts sync.Map

// DecodedSize estimates the bytes that data takes when it is decoded into the type of m, without decoding it. It returns
// a gRPC status error if data is invalid, or exceeds maxDecodedBytes or maxDepth.
func DecodedSize(data []byte, m proto.Message) (int, error) {
	d := m.ProtoReflect().Descriptor()
	l, ok := layouts.Load(d)
	if !ok {
		l, _ = layouts.LoadOrStore(d, newLayout(d, map[protoreflect.FullName]*layout{}))
	}
	var c counter
	switch c.add(data, l.(*layout), 0); {
	case c.isInvalid:
		return 0, status.Errorf(codes.Internal, "failed to decode the message: invalid %s", d.Name())
	case c.isTooDeep:
		return 0, status.Errorf(codes.ResourceExhausted, "%s is nested too deeply: maximum is %d levels", d.Name(), maxDepth)
	case c.bytes > maxDecodedBytes:
		return 0, status.Errorf(codes.ResourceExhausted,
			"%s has too many entries: it would take more than %d MiB when decoded; send smaller messages",
			d.Name(), maxDecodedBytes>>20)
	}
	return c.bytes, nil
}

// SizeOf estimates the bytes that a decoded message takes.
func SizeOf(m proto.Message) int {
	data, _ := proto.Marshal(m) // it was decoded, so it is valid
	size, err := DecodedSize(data, m)
	if err != nil {
		return maxDecodedBytes
	}
	return size
}

func newLayout(d protoreflect.MessageDescriptor, known map[protoreflect.FullName]*layout) *layout {
	if l := known[d.FullName()]; l != nil {
		return l
	}
	l := &layout{size: mapEntryBytes, fields: map[protowire.Number]fieldLayout{}}
	known[d.FullName()] = l
	if t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName()); err == nil {
		l.size = allocated(int(reflect.TypeOf(t.Zero().Interface()).Elem().Size()))
	}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		l.fields[f.Number()] = newFieldLayout(f, known)
	}
	return l
}

func newFieldLayout(f protoreflect.FieldDescriptor, known map[protoreflect.FullName]*layout) fieldLayout {
	l, element := fieldLayout{wireType: protowire.VarintType, isMap: f.IsMap()}, 8
	switch f.Kind() {
	case protoreflect.MessageKind:
		l.wireType, l.message = protowire.BytesType, newLayout(f.Message(), known)
	case protoreflect.StringKind:
		l.wireType, l.growth, element = protowire.BytesType, 1, 16
	case protoreflect.BytesKind:
		l.wireType, l.growth, element = protowire.BytesType, 1, 24
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		l.wireType = protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		l.wireType = protowire.Fixed64Type
	}
	switch {
	case f.FullName() == "google.protobuf.Any.value":
		l.growth = anyGrowth
	case f.IsMap() && f.MapValue().Message() != nil: // an entry without a value gets an empty message
		l.each = newLayout(f.MapValue().Message(), known).size
	case f.IsList():
		l.each = listGrowth * element
	case f.ContainingOneof() != nil, f.HasPresence() && l.message == nil:
		l.each = element
	}
	return l
}

// allocated returns an upper bound for the size class of an allocation.
func allocated(size int) int {
	return (size + size/8 + allocationBytes - 1) / allocationBytes * allocationBytes
}

// counter sums the decoded size of a message. It stops at the first limit.
type counter struct {
	bytes                int
	isInvalid, isTooDeep bool
}

func (c *counter) add(data []byte, l *layout, depth int) {
	c.bytes += l.size
	c.isTooDeep = depth > maxDepth
	var lastMap protowire.Number
	for len(data) > 0 && c.bytes <= maxDecodedBytes && !c.isTooDeep && !c.isInvalid {
		number, wireType, tagLength := protowire.ConsumeTag(data)
		// Groups are obsolete, and skipping nested ones takes stack space.
		if tagLength < 0 || wireType == protowire.StartGroupType {
			c.isInvalid = true
			return
		}
		length := protowire.ConsumeFieldValue(number, wireType, data[tagLength:])
		if length < 0 {
			c.isInvalid = true
			return
		}
		var value []byte
		if wireType == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(data[tagLength:])
		}
		data = data[tagLength+length:]

		f, isKnown := l.fields[number]
		isPacked := isKnown && wireType == protowire.BytesType && f.wireType != wireType
		switch {
		case isPacked:
			c.bytes += max(f.each, listGrowth) * (len(value) + 1)
		case !isKnown || wireType != f.wireType:
			c.bytes += listGrowth * (tagLength + length)
		case f.message != nil:
			if f.isMap && number != lastMap {
				c.bytes += mapBytes
				lastMap = number
			}
			c.bytes += f.each
			c.add(value, f.message, depth+1)
		default:
			c.bytes += f.each + allocated(f.growth*len(value))
		}
	}
}
