package transcode

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Envoy's protobuf library limits the length of a package name and the nesting of messages. These limits of a full name
// imply both.
const (
	maxNameLength = 511
	maxNameParts  = 32
)

// scope is a file or a message.
type scope interface {
	protoreflect.Descriptor
	Messages() protoreflect.MessageDescriptors
	Enums() protoreflect.EnumDescriptors
}

// checkNames returns an error if a scope has names or numbers that Go accepts and Envoy does not.
func checkNames(s scope) error {
	if name := string(s.FullName()); len(name) > maxNameLength || strings.Count(name, ".") >= maxNameParts {
		return fmt.Errorf("the name %.100s is too long: the maximum is %d bytes and %d parts", name, maxNameLength, maxNameParts)
	}
	for i := range s.Enums().Len() {
		if err := checkEnum(s.Enums().Get(i)); err != nil {
			return err
		}
	}
	for i := range s.Messages().Len() {
		m := s.Messages().Get(i)
		if err := checkFields(m); err != nil {
			return err
		}
		if err := checkNames(m); err != nil {
			return err
		}
	}
	return nil
}

// checkFields checks the numbers and JSON names of fields. Outside proto3, only custom JSON names must differ.
func checkFields(m protoreflect.MessageDescriptor) error {
	isProto3 := m.Syntax() == protoreflect.Proto3
	names, defaults := map[string]bool{}, map[string]bool{}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		name, byDefault := f.JSONName(), defaultJSONName(f)
		switch {
		case f.Number() >= protowire.FirstReservedNumber && f.Number() <= protowire.LastReservedNumber:
			return fmt.Errorf("field %s has the reserved number %d", f.FullName(), f.Number())
		case strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") || strings.Contains(name, "\x00"):
			return fmt.Errorf("field %s has the invalid JSON name %.100q", f.FullName(), name)
		case !isProto3 && name == byDefault:
			continue
		case names[name] || isProto3 && defaults[byDefault]:
			return fmt.Errorf("field %s has the same JSON name as another field", f.FullName())
		}
		names[name] = true
		defaults[byDefault] = true
	}
	return nil
}

// defaultJSONName returns the JSON name of a field without the option json_name.
func defaultJSONName(f protoreflect.FieldDescriptor) string {
	first, rest, _ := strings.Cut(string(f.Name()), "_")
	return first + capitalizeWords(rest)
}

// capitalizeWords turns a_b into AB.
func capitalizeWords(name string) string {
	var out strings.Builder
	for word := range strings.FieldsFuncSeq(name, func(r rune) bool { return r == '_' }) {
		out.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return out.String()
}

// checkEnum returns an error if two values differ only in case or by the enum's name as a prefix. Go checks that only for
// open enums.
func checkEnum(e protoreflect.EnumDescriptor) error {
	prefix := strings.ReplaceAll(string(e.Name()), "_", "")
	numbers := map[string]protoreflect.EnumNumber{}
	for i := range e.Values().Len() {
		v := e.Values().Get(i)
		name := capitalizeWords(strings.ToLower(string(v.Name())))
		if n := len(prefix); len(name) > n && strings.EqualFold(name[:n], prefix) {
			name = capitalizeWords(name[n:])
		}
		if number, ok := numbers[name]; ok && number != v.Number() {
			return fmt.Errorf("enum value %s differs from another only in its case or prefix", v.FullName())
		}
		numbers[name] = v.Number()
	}
	return nil
}
