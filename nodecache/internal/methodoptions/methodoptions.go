// Package methodoptions reads the methods of a serialized FileDescriptorProto. It skips messages without decoding
// them, so its cost depends on the number of top-level declarations and methods, and it needs no imported files.
package methodoptions

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
)

// Method is a method that a file declares.
type Method struct {
	Service string // full name
	Name    string
	Traits
}

// Traits are the properties of a method that affect how it is called.
type Traits struct {
	Streaming  bool // requests, responses or both
	Idempotent bool // idempotency_level is NO_SIDE_EFFECTS or IDEMPOTENT
}

// Field numbers and enum values of google/protobuf/descriptor.proto.
const (
	filePackage           = 2
	fileService           = 6
	serviceName           = 1
	serviceMethod         = 2
	methodName            = 1
	methodOptions         = 4
	methodClientStreaming = 5
	methodServerStreaming = 6
	optionIdempotency     = 34

	noSideEffects = 1
	idempotent    = 2
)

// maxName limits package and service names, which are copied for each service.
const maxName = 512

// Methods yields the methods of a file. It ignores the rest of a malformed message.
func Methods(file []byte) iter.Seq[Method] {
	return func(yield func(Method) bool) {
		pkg := text(file, filePackage)
		for service := range values(file, fileService, protowire.ConsumeBytes, protowire.BytesType) {
			name := text(service, serviceName)
			if len(pkg)+len(name) > maxName {
				continue
			}
			if pkg != "" {
				name = pkg + "." + name
			}
			for m := range values(service, serviceMethod, protowire.ConsumeBytes, protowire.BytesType) {
				if !yield(Method{name, text(m, methodName), traits(m)}) {
					return
				}
			}
		}
	}
}

func traits(method []byte) Traits {
	t := Traits{Streaming: number(method, methodClientStreaming) != 0 || number(method, methodServerStreaming) != 0}
	for options := range values(method, methodOptions, protowire.ConsumeBytes, protowire.BytesType) {
		level := number(options, optionIdempotency)
		t.Idempotent = level == noSideEffects || level == idempotent
	}
	return t
}

// text returns the last value of a string field.
func text(message []byte, field protowire.Number) string {
	var last []byte
	for last = range values(message, field, protowire.ConsumeBytes, protowire.BytesType) {
	}
	return string(last)
}

// number returns the last value of a varint field.
func number(message []byte, field protowire.Number) (last uint64) {
	for last = range values(message, field, protowire.ConsumeVarint, protowire.VarintType) {
	}
	return last
}

// values yields the values of a field that has the given wire type.
func values[T any](message []byte, field protowire.Number, consume func([]byte) (T, int), want protowire.Type) iter.Seq[T] {
	return func(yield func(T) bool) {
		for len(message) > 0 {
			n, typ, size := protowire.ConsumeField(message)
			if size < 0 {
				return
			}
			if n == field && typ == want {
				_, _, tag := protowire.ConsumeTag(message)
				if value, _ := consume(message[tag:]); !yield(value) {
					return
				}
			}
			message = message[size:]
		}
	}
}
