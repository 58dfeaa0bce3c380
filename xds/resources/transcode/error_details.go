package transcode

import (
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
)

// withErrorDetails adds the standard error details, such as a rate limit's RetryInfo, to files in dependency order.
// Envoy sends no JSON body for a status with details of an unknown type. If the result would be too large or define a
// type twice, it returns the files unchanged.
func withErrorDetails(files []*descriptorpb.FileDescriptorProto) []*descriptorpb.FileDescriptorProto {
	var names []string
	byName := map[string]*descriptorpb.FileDescriptorProto{}
	for _, f := range files {
		names, byName[f.GetName()] = append(names, f.GetName()), f
	}
	all, err := withImports(byName, append(names, errdetails.File_google_rpc_error_details_proto.Path()))
	set := &descriptorpb.FileDescriptorSet{File: all}
	if err == nil {
		_, err = protodesc.NewFiles(set)
	}
	if err != nil || proto.Size(set) > maxSet {
		return files
	}
	return all
}
