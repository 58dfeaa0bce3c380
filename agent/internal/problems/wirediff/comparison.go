package wirediff

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// messagePair is what the two sides of a call take one message for. Callers write requests, and read responses.
type messagePair struct {
	before, after protoreflect.MessageDescriptor
	isRequest     bool
}

// comparison compares the methods of two revisions, which usually share most of their messages.
type comparison struct {
	compatible map[messagePair]bool // including the messages that they contain
	steps      int
}

func (c *comparison) compareMethods(before, after protoreflect.MethodDescriptor) (change string) {
	if was, is := streamingType(before), streamingType(after); was != is {
		return fmt.Sprintf("the method changed from %s to %s", was, is)
	}
	if change := c.search(messagePair{before.Input(), after.Input(), true}); change != "" {
		return change
	}
	return c.search(messagePair{before.Output(), after.Output(), false})
}

func streamingType(m protoreflect.MethodDescriptor) string {
	switch {
	case m.IsStreamingClient() && m.IsStreamingServer():
		return "bidirectional streaming"
	case m.IsStreamingClient():
		return "client streaming"
	case m.IsStreamingServer():
		return "server streaming"
	}
	return "unary"
}

// search returns the change that is closest to the root of a message, or "". Messages can contain themselves.
func (c *comparison) search(root messagePair) (change string) {
	queue, queued := []messagePair{root}, map[messagePair]bool{root: true}
	for ; len(queue) > 0; queue = queue[1:] {
		pair := queue[0]
		if c.compatible[pair] {
			continue
		}
		fields := pair.before.Fields()
		for i := range fields.Len() {
			c.steps++
			if c.steps > maxSteps {
				return ""
			}
			before := fields.Get(i)
			after := pair.after.Fields().ByNumber(before.Number())
			if change := pair.compareFields(before, after); change != "" {
				return change
			}
			if after == nil || before.Message() == nil || after.Message() == nil {
				continue
			}
			if inner := (messagePair{before.Message(), after.Message(), pair.isRequest}); !queued[inner] {
				queue, queued[inner] = append(queue, inner), true
			}
		}
	}
	for pair := range queued {
		c.compatible[pair] = true
	}
	return ""
}

// compareFields compares an earlier field with the one that now has its number, which may be nil.
func (p messagePair) compareFields(before, after protoreflect.FieldDescriptor) (change string) {
	sameName := p.after.Fields().ByName(before.Name())
	// A deprecated field can give its name to a new one, and live on under another name.
	isRenamed := after != nil && p.before.Fields().ByName(after.Name()) == nil
	if sameName != nil && sameName.Number() != before.Number() && !isRenamed {
		return fmt.Sprintf("field %s changed its number from %d to %d", sameName.FullName(), before.Number(), sameName.Number())
	}
	if after == nil {
		return ""
	}
	writer, reader := after, before
	if p.isRequest {
		writer, reader = before, after
	}
	if !canRead(reader, writer) {
		return fmt.Sprintf("field %s (number %d) changed from %s to %s", after.FullName(), after.Number(), typeOf(before), typeOf(after))
	}
	return ""
}

// canRead reports whether a field decodes the values that another field encodes.
func canRead(reader, writer protoreflect.FieldDescriptor) bool {
	reads, writes := encodingOf(reader.Kind()), encodingOf(writer.Kind())
	isOpaque := func(a, b protoreflect.Kind) bool {
		return a == protoreflect.BytesKind && (b == protoreflect.StringKind || b == protoreflect.MessageKind)
	}
	switch {
	case !reads.IsValid() || !writes.IsValid(): // its type is in a missing file
		return true
	case writer.IsPacked() && !reader.IsList():
		return false
	}
	return reads == writes || isOpaque(reads, writes) || isOpaque(writes, reads)
}

// encodingOf returns the same kind for all kinds that can read each other's values.
func encodingOf(kind protoreflect.Kind) protoreflect.Kind {
	switch kind {
	case protoreflect.BoolKind, protoreflect.EnumKind, protoreflect.Int32Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return protoreflect.Int64Kind
	case protoreflect.Sint32Kind:
		return protoreflect.Sint64Kind
	case protoreflect.Sfixed32Kind:
		return protoreflect.Fixed32Kind
	case protoreflect.Sfixed64Kind:
		return protoreflect.Fixed64Kind
	default:
		return kind
	}
}

func typeOf(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	switch {
	case f.IsMap():
		return "map"
	case f.Message() != nil:
		name = string(f.Message().FullName())
	}
	if f.IsList() {
		return "repeated " + name
	}
	return name
}
