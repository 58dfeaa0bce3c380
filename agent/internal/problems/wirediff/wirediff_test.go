package wirediff_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"unique"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	pb "google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/fingerpost/fingerpost/agent/internal/problems/wirediff"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// field parses "[repeated] TYPE NAME NUMBER". A type that starts with a capital letter is a message, except for Color.
func field(text string) *pb.FieldDescriptorProto {
	text, isRepeated := strings.CutPrefix(text, "repeated ")
	var kind, name string
	var number int32
	_, _ = fmt.Sscan(text, &kind, &name, &number)
	f := &pb.FieldDescriptorProto{Name: &name, Number: &number, Label: pb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()}
	if isRepeated {
		f.Label = pb.FieldDescriptorProto_LABEL_REPEATED.Enum()
	}
	switch {
	case kind == "Color":
		f.Type, f.TypeName = pb.FieldDescriptorProto_TYPE_ENUM.Enum(), new(".shop.Color")
	case kind[0] < 'a':
		f.Type, f.TypeName = pb.FieldDescriptorProto_TYPE_MESSAGE.Enum(), new(".shop."+kind)
	default:
		f.Type = pb.FieldDescriptorProto_Type(pb.FieldDescriptorProto_Type_value["TYPE_"+strings.ToUpper(kind)]).Enum()
	}
	return f
}

// file returns the service shop.Cart, whose method Put takes the message M0 and whose method Get returns it. Each
// argument has the fields of M0, M1 and so on, separated by semicolons.
func file(messages ...string) *pb.FileDescriptorProto {
	f := &pb.FileDescriptorProto{
		Name: new("cart.proto"), Package: new("shop"), Syntax: new("proto3"),
		EnumType: []*pb.EnumDescriptorProto{{Name: new("Color"), Value: []*pb.EnumValueDescriptorProto{{Name: new("RED"), Number: new(int32(0))}}}},
		Service: []*pb.ServiceDescriptorProto{{Name: new("Cart"), Method: []*pb.MethodDescriptorProto{
			{Name: new("Put"), InputType: new(".shop.M0"), OutputType: new(".shop.Empty")},
			{Name: new("Get"), InputType: new(".shop.Empty"), OutputType: new(".shop.M0")},
		}}},
	}
	for i, fields := range messages {
		m := &pb.DescriptorProto{Name: new(fmt.Sprint("M", i))}
		for text := range strings.SplitSeq(fields, "; ") {
			m.Field = append(m.Field, field(text))
		}
		f.MessageType = append(f.MessageType, m)
	}
	f.MessageType = append(f.MessageType, &pb.DescriptorProto{Name: new("Empty")})
	return f
}

func infoOf(t *testing.T, f *pb.FileDescriptorProto) *nodecache.Info {
	data, err := proto.Marshal(f)
	must(t, err)
	return &nodecache.Info{Ports: []nodecache.PortInfo{{
		Port: 50051, Services: []nodecache.Service{{Name: "shop.Cart"}}, Files: []unique.Handle[string]{unique.Make(string(data))},
	}}}
}

func compare(t *testing.T, before, after *pb.FileDescriptorProto) map[string]string {
	t.Helper()
	changes, err := wirediff.Compare(infoOf(t, before), infoOf(t, after))
	must(t, err)
	return changes
}

func TestChangesNameTheirField(t *testing.T) {
	for _, c := range []struct{ before, after, want string }{
		{"string id 1", "int64 id 1", "field shop.M0.id (number 1) changed from string to int64"},
		{"string id 1", "M1 id 1", "field shop.M0.id (number 1) changed from string to shop.M1"},
		{"string id 1", "string id 2", "field shop.M0.id changed its number from 1 to 2"},
		{"string a 1; string b 2", "string b 1; string a 2", "field shop.M0.a changed its number from 1 to 2"},
		{"string id 1", "double total 1", "field shop.M0.total (number 1) changed from string to double"},
		{"repeated int32 n 1", "int32 n 1", "field shop.M0.n (number 1) changed from repeated int32 to int32"},
		{"string id 1", "string key 1", ""},
		{"string id 1", "string id 1; int32 n 2", ""},
		{"string id 1; int32 n 2", "string id 1", ""},
		{"string id 1", "string old_id 1; int64 id 2", ""},
		{"int32 n 1; M0 next 2", "uint64 n 1; M0 next 2", ""},
		{"M1 item 1", "bytes item 1", ""},
	} {
		if got := compare(t, file(c.before, "int32 n 1"), file(c.after, "int32 n 1"))["shop.Cart/Put"]; got != c.want {
			t.Errorf("%s to %s: got %q, want %q", c.before, c.after, got, c.want)
		}
	}
	streaming := file("string id 1")
	streaming.Service[0].Method[1].ServerStreaming = new(true)
	got := compare(t, file("string id 1"), streaming)
	if len(got) != 1 || got["shop.Cart/Get"] != "the method changed from unary to server streaming" {
		t.Errorf("got %q", got)
	}
}

var scalars = strings.Fields("double float int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string bytes Color")

// The oracle encodes each field of the writer with real values, and decodes it with the reader's descriptors. Two changes
// are left out: bytes may or may not contain a message, and a bool hides a wrong number.
func TestVerdictsAgreeWithRealEncoding(t *testing.T) {
	incompatible := 0
	const cases = 3000
	for seed := range uint64(cases) {
		before, after := generate(rand.New(rand.NewPCG(testseed.Offset()+seed, 0)))
		changes := compare(t, file(before...), file(after...))
		old, current := rootOf(t, file(before...)), rootOf(t, file(after...))
		for method, err := range map[string]error{"shop.Cart/Put": transfer(old, current, 0), "shop.Cart/Get": transfer(current, old, 0)} {
			if (err != nil) != (changes[method] != "") {
				t.Fatalf("seed %d, %s: the verdict is %q, and the real result %v\nbefore: %q\nafter:  %q", seed, method, changes[method], err, before, after)
			}
		}
		incompatible += min(len(changes), 1)
	}
	if incompatible < cases/10 || incompatible > cases*9/10 {
		t.Errorf("%d of %d cases are incompatible", incompatible, cases)
	}
}

// generate returns three messages, which can contain each other, before and after one edit.
func generate(random *rand.Rand) (before, after []string) {
	const messages, fields = 3, 3
	anyType := func() string {
		label := []string{"", "", "repeated "}[random.IntN(3)]
		if random.IntN(4) == 0 {
			return fmt.Sprint(label, "M", random.IntN(messages))
		}
		return label + scalars[random.IntN(len(scalars))]
	}
	edited := random.IntN(messages * fields)
	for m := range messages {
		var was, is []string
		for number := 1; number <= fields; number++ {
			kind, name := anyType(), fmt.Sprintf("f%d%d", m, number)
			was = append(was, fmt.Sprint(kind, " ", name, " ", number))
			newKind, newNumber := kind, number
			if m*fields+number-1 == edited {
				switch random.IntN(6) {
				case 0:
					name = "renamed"
				case 1:
					newNumber = 9
				case 2:
					is = append(is, anyType()+" added 8")
				case 3:
					continue // removed
				default:
					newKind = anyType()
				}
			}
			changesBetween := func(a, b string) bool { return strings.Contains(kind+newKind, a) && strings.Contains(kind+newKind, b) }
			if changesBetween("bytes", "M") || changesBetween("sint", "bool") {
				newKind = kind
			}
			is = append(is, fmt.Sprint(newKind, " ", name, " ", newNumber))
		}
		before, after = append(before, strings.Join(was, "; ")), append(after, strings.Join(is, "; "))
	}
	return before, after
}

func rootOf(t *testing.T, f *pb.FileDescriptorProto) protoreflect.MessageDescriptor {
	linked, err := protodesc.NewFile(f, nil)
	must(t, err)
	return linked.Messages().ByName("M0")
}

// transfer returns an error if a value does not arrive in the reader's field of the same name, or else the same number.
func transfer(writer, reader protoreflect.MessageDescriptor, depth int) error {
	for i := range writer.Fields().Len() {
		from := writer.Fields().Get(i)
		to := reader.Fields().ByName(from.Name())
		if to == nil {
			to = reader.Fields().ByNumber(from.Number())
		}
		if to == nil {
			continue
		}
		sent, received := dynamicpb.NewMessage(writer), dynamicpb.NewMessage(reader)
		setSample(sent, from)
		data, err := proto.Marshal(sent)
		if err = errors.Join(err, proto.Unmarshal(data, received)); err != nil {
			return err
		}
		if !received.Has(to) || meaning(sent, from) != meaning(received, to) {
			return fmt.Errorf("%s did not arrive: sent %v, received %v", from.FullName(), sent, received)
		}
		if from.Message() != nil && depth < 6 {
			if err := transfer(from.Message(), to.Message(), depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// setSample sets a field to 1, to a text, or to an empty message.
func setSample(m *dynamicpb.Message, f protoreflect.FieldDescriptor) {
	var value protoreflect.Value
	if f.IsList() {
		value = m.NewField(f).List().NewElement()
	} else {
		value = m.NewField(f)
	}
	for _, sample := range []any{true, int32(1), int64(1), uint32(1), uint64(1), float32(1), 1.0, "text", []byte("text"), protoreflect.EnumNumber(1)} {
		if fmt.Sprintf("%T", sample) == fmt.Sprintf("%T", value.Interface()) {
			value = protoreflect.ValueOf(sample)
		}
	}
	if f.IsList() {
		m.Mutable(f).List().Append(value)
	} else {
		m.Set(f, value)
	}
}

// meaning returns a field's value, whatever its Go type. A list must have one element.
func meaning(m *dynamicpb.Message, f protoreflect.FieldDescriptor) string {
	value := m.Get(f)
	if f.IsList() && value.List().Len() != 1 {
		return "a list"
	}
	if f.IsList() {
		value = value.List().Get(0)
	}
	switch v := value.Interface().(type) {
	case protoreflect.Message:
		return "a message"
	case []byte:
		return string(v)
	case bool:
		return map[bool]string{true: "1"}[v]
	}
	return fmt.Sprint(value.Interface())
}

// Two cycles of messages whose lengths have no common divisor pair each message with each other one.
func TestWorkIsBounded(t *testing.T) {
	cycle := func(length int) *pb.FileDescriptorProto {
		messages := make([]string, length)
		for i := range messages {
			messages[i] = fmt.Sprintf("M%d next 1; int32 a 2; int32 b 3; int32 c 4", (i+1)%length)
		}
		return file(messages...)
	}
	_, err := wirediff.Compare(infoOf(t, cycle(1000)), infoOf(t, cycle(1001)))
	if err == nil || !strings.Contains(err.Error(), "exceeds") {
		t.Errorf("got %v, want an error about the limit", err)
	}
	huge := file("string id 1")
	huge.Options = &pb.FileOptions{GoPackage: new(strings.Repeat("x", 5<<20))}
	if _, err := wirediff.Compare(infoOf(t, huge), infoOf(t, huge)); err == nil {
		t.Error("descriptors of 5 MiB were compared")
	}
}
