package transcode

import (
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Envoy's protobuf library checks far more than Go's, above all in options, and a pod can send any descriptor. Envoy
// therefore gets files that are rebuilt from the linked types, with only what transcoding reads.

// rebuildFiles returns the files for Envoy, in the same order, or an error if Envoy would reject them.
func rebuildFiles(files []*descriptorpb.FileDescriptorProto, linked *protoregistry.Files) ([]*descriptorpb.FileDescriptorProto, error) {
	var rebuilt []*descriptorpb.FileDescriptorProto
	for _, original := range files {
		if strings.Contains(original.GetName(), "\x00") {
			return nil, fmt.Errorf("invalid file name %.100q", original.GetName())
		}
		f, err := linked.FindFileByPath(original.GetName())
		if err == nil {
			err = checkNames(f)
		}
		if err != nil {
			return nil, fmt.Errorf("invalid descriptors: %w", err)
		}
		rebuilt = append(rebuilt, rebuildFile(f, original))
	}
	return rebuilt, nil
}

// rebuildFile returns the file that replaces the original, from which it takes the imports and HTTP rules.
func rebuildFile(f protoreflect.FileDescriptor, original *descriptorpb.FileDescriptorProto) *descriptorpb.FileDescriptorProto {
	out := &descriptorpb.FileDescriptorProto{
		Name:             original.Name,
		Dependency:       original.Dependency,
		PublicDependency: original.PublicDependency,
		Syntax:           proto.String(f.Syntax().String()),
		MessageType:      rebuildAll(f.Messages(), rebuildMessage),
		EnumType:         rebuildAll(f.Enums(), rebuildEnum),
	}
	if f.Package() != "" {
		out.Package = original.Package
	}
	if f.Syntax() == protoreflect.Editions {
		out.Syntax = proto.String("editions")
		out.Edition = descriptorpb.Edition_EDITION_2023.Enum()
		out.Options = &descriptorpb.FileOptions{Features: &descriptorpb.FeatureSet{
			JsonFormat: descriptorpb.FeatureSet_LEGACY_BEST_EFFORT.Enum(),
		}}
	}
	out.Service = rebuildAll(f.Services(), func(s protoreflect.ServiceDescriptor) *descriptorpb.ServiceDescriptorProto {
		methods := rebuildAll(s.Methods(), func(m protoreflect.MethodDescriptor) *descriptorpb.MethodDescriptorProto {
			return rebuildMethod(m, original.GetService()[s.Index()].GetMethod()[m.Index()].GetOptions())
		})
		return &descriptorpb.ServiceDescriptorProto{Name: nameOf(s), Method: methods}
	})
	return out
}

// list is a list of declarations.
type list[D any] interface {
	Len() int
	Get(int) D
}

func rebuildAll[D, P any](declarations list[D], rebuild func(D) P) (all []P) {
	for i := range declarations.Len() {
		all = append(all, rebuild(declarations.Get(i)))
	}
	return all
}

func nameOf(d protoreflect.Descriptor) *string { return proto.String(string(d.Name())) }

func referenceTo(d protoreflect.Descriptor) *string { return proto.String("." + string(d.FullName())) }

func rebuildMethod(m protoreflect.MethodDescriptor, options *descriptorpb.MethodOptions) *descriptorpb.MethodDescriptorProto {
	out := &descriptorpb.MethodDescriptorProto{
		Name:            nameOf(m),
		InputType:       referenceTo(m.Input()),
		OutputType:      referenceTo(m.Output()),
		ClientStreaming: proto.Bool(m.IsStreamingClient()),
		ServerStreaming: proto.Bool(m.IsStreamingServer()),
	}
	if rule, _ := proto.GetExtension(options, annotations.E_Http).(*annotations.HttpRule); rule != nil {
		out.Options = &descriptorpb.MethodOptions{}
		proto.SetExtension(out.Options, annotations.E_Http, rule)
	}
	return out
}

func rebuildMessage(m protoreflect.MessageDescriptor) *descriptorpb.DescriptorProto {
	out := &descriptorpb.DescriptorProto{
		Name:       nameOf(m),
		Field:      rebuildAll(m.Fields(), rebuildField),
		NestedType: rebuildAll(m.Messages(), rebuildMessage),
		EnumType:   rebuildAll(m.Enums(), rebuildEnum),
		OneofDecl: rebuildAll(m.Oneofs(), func(o protoreflect.OneofDescriptor) *descriptorpb.OneofDescriptorProto {
			return &descriptorpb.OneofDescriptorProto{Name: nameOf(o)}
		}),
	}
	if m.IsMapEntry() {
		out.Options = &descriptorpb.MessageOptions{MapEntry: proto.Bool(true)}
	}
	return out
}

func rebuildField(f protoreflect.FieldDescriptor) *descriptorpb.FieldDescriptorProto {
	out := &descriptorpb.FieldDescriptorProto{
		Name:   nameOf(f),
		Number: proto.Int32(int32(f.Number())),
		Label:  descriptorpb.FieldDescriptorProto_Label(f.Cardinality()).Enum(),
		Type:   descriptorpb.FieldDescriptorProto_Type(f.Kind()).Enum(),
	}
	if f.JSONName() != defaultJSONName(f) {
		out.JsonName = proto.String(f.JSONName())
	}
	if f.Message() != nil {
		out.TypeName = referenceTo(f.Message())
	} else if f.Enum() != nil {
		out.TypeName = referenceTo(f.Enum())
	}
	if oneof := f.ContainingOneof(); oneof != nil {
		out.OneofIndex = proto.Int32(int32(oneof.Index()))
		if oneof.IsSynthetic() {
			out.Proto3Optional = proto.Bool(true)
		}
	}
	// Packing is left at its default, because parsers accept both forms.
	if f.Syntax() == protoreflect.Editions {
		setFeatures(out, f)
	}
	return out
}

// setFeatures expresses a field's presence and encoding as an edition requires.
func setFeatures(out *descriptorpb.FieldDescriptorProto, f protoreflect.FieldDescriptor) {
	features := &descriptorpb.FeatureSet{}
	isSingular := f.Cardinality() == protoreflect.Optional && !f.ContainingMessage().IsMapEntry()
	switch {
	case f.Cardinality() == protoreflect.Required:
		out.Label = descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()
		features.FieldPresence = descriptorpb.FeatureSet_LEGACY_REQUIRED.Enum()
	case isSingular && !f.HasPresence():
		features.FieldPresence = descriptorpb.FeatureSet_IMPLICIT.Enum()
	}
	if f.Kind() == protoreflect.GroupKind {
		out.Type = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum()
		features.MessageEncoding = descriptorpb.FeatureSet_DELIMITED.Enum()
	}
	if proto.Size(features) > 0 {
		out.Options = &descriptorpb.FieldOptions{Features: features}
	}
}

func rebuildEnum(e protoreflect.EnumDescriptor) *descriptorpb.EnumDescriptorProto {
	out := &descriptorpb.EnumDescriptorProto{Name: nameOf(e), Options: &descriptorpb.EnumOptions{}}
	out.Value = rebuildAll(e.Values(), func(v protoreflect.EnumValueDescriptor) *descriptorpb.EnumValueDescriptorProto {
		if e.Values().ByNumber(v.Number()) != v {
			out.Options.AllowAlias = proto.Bool(true)
		}
		return &descriptorpb.EnumValueDescriptorProto{Name: nameOf(v), Number: proto.Int32(int32(v.Number()))}
	})
	if e.Syntax() == protoreflect.Editions && e.IsClosed() {
		out.Options.Features = &descriptorpb.FeatureSet{EnumType: descriptorpb.FeatureSet_CLOSED.Enum()}
	}
	return out
}
