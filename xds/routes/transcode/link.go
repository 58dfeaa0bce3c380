// Package transcode prepares a port's descriptors for Envoy's gRPC-JSON transcoder. Envoy rejects a whole route table
// if one descriptor set fails to link or one HTTP rule cannot be registered, so both are validated here first. The
// functions are pure, and their CPU cost is proportional to the size of the descriptors.
package transcode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// maxFiles is the maximum total size of the input descriptors, in bytes.
	maxFiles = 4 << 20
	// maxSet is the maximum size of the result, in bytes. Every transcoding route in every sidecar holds a copy.
	maxSet = 128 << 10
)

// Set is the transcoder input for one port. It is immutable.
type Set struct {
	// Descriptors is a serialized FileDescriptorSet in dependency order, containing only the files that Services need
	// and the standard error details.
	Descriptors []byte
	// Services lists the full names of the services that have HTTP rules, sorted. It may be empty.
	Services []string
	// Dropped lists the methods whose HTTP rule Envoy could not register, each with the reason.
	Dropped []string

	methods map[string]string // full method names by request pattern; see checkRule
}

// httpTag is the wire-format tag of the google.api.http method option.
var httpTag = string(protowire.AppendTag(nil, 72295728, protowire.BytesType))

// HasHTTPRules is a cheap check of whether the port's files may contain HTTP rules.
func HasHTTPRules(p *nodecache.PortInfo) bool {
	for _, f := range p.Files {
		if strings.Contains(f.Value(), httpTag) {
			return true
		}
	}
	return false
}

// Link links a port's descriptors and returns the set for its services.
func Link(p *nodecache.PortInfo) (*Set, error) {
	if !p.Linkable {
		return nil, errors.New("incomplete descriptors: an import or type is missing or duplicated")
	}
	files, size := map[string]*descriptorpb.FileDescriptorProto{}, 0
	for _, f := range p.Files {
		fd := &descriptorpb.FileDescriptorProto{}
		if err := proto.Unmarshal([]byte(f.Value()), fd); err != nil {
			return nil, fmt.Errorf("invalid file descriptor: %w", err)
		}
		fd.SourceCodeInfo = nil
		files[fd.GetName()] = fd
		if size += len(f.Value()); size > maxFiles {
			return nil, fmt.Errorf("descriptors exceed the limit of %d bytes", maxFiles)
		}
	}
	sorted, err := withImports(files, slices.Sorted(maps.Keys(files)))
	if err != nil {
		return nil, err
	}
	linked, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: sorted})
	if err != nil {
		return nil, fmt.Errorf("failed to link descriptors: %w", err)
	}
	s := &Set{methods: map[string]string{}}
	needed := s.registerServices(p, linked, files)
	if len(needed) == 0 {
		return s, nil
	}
	if sorted, err = withImports(files, needed); err != nil {
		return nil, err
	}
	if sorted, err = rebuildFiles(sorted, linked); err != nil {
		return nil, err
	}
	s.Descriptors, err = proto.MarshalOptions{Deterministic: true}.Marshal(&descriptorpb.FileDescriptorSet{File: withErrorDetails(sorted)})
	if err != nil {
		return nil, err
	}
	if len(s.Descriptors) > maxSet {
		return nil, fmt.Errorf("descriptors required for transcoding are too large: %d bytes, maximum is %d", len(s.Descriptors), maxSet)
	}
	return s, nil
}

// registerServices adds the services that have HTTP rules and returns their file names. Rules that Envoy could not
// register are removed from the files.
func (s *Set) registerServices(p *nodecache.PortInfo, linked *protoregistry.Files, files map[string]*descriptorpb.FileDescriptorProto) []string {
	var needed []string
	for _, service := range p.Services {
		d, err := linked.FindDescriptorByName(protoreflect.FullName(service.Name))
		sd, ok := d.(protoreflect.ServiceDescriptor)
		if err != nil || !ok {
			continue // the server sent no descriptor for this service
		}
		fd := files[sd.ParentFile().Path()]
		hasRules := false
		for i := range sd.Methods().Len() {
			md := sd.Methods().Get(i)
			options := fd.GetService()[sd.Index()].GetMethod()[i].GetOptions()
			rule, _ := proto.GetExtension(options, annotations.E_Http).(*annotations.HttpRule)
			if rule == nil {
				continue
			}
			if err := s.registerRule(md, rule); err != nil {
				proto.ClearExtension(options, annotations.E_Http)
				s.Dropped = append(s.Dropped, fmt.Sprintf("%s: %v", md.FullName(), err))
				continue
			}
			hasRules = true
		}
		if hasRules {
			s.Services = append(s.Services, service.Name)
			needed = append(needed, fd.GetName())
		}
	}
	return needed
}

// withImports returns the named files and their transitive imports, in dependency order. Missing well-known google/
// files are added.
func withImports(files map[string]*descriptorpb.FileDescriptorProto, names []string) ([]*descriptorpb.FileDescriptorProto, error) {
	var out []*descriptorpb.FileDescriptorProto
	done := map[string]bool{} // false while the file's imports are visited
	var visit func(name string) error
	visit = func(name string) error {
		if finished, seen := done[name]; seen {
			if !finished {
				return fmt.Errorf("%s imports itself", name)
			}
			return nil
		}
		done[name] = false
		fd := files[name]
		if fd == nil {
			known, err := protoregistry.GlobalFiles.FindFileByPath(name)
			if err != nil || !strings.HasPrefix(name, "google/") {
				return fmt.Errorf("missing import %q", name)
			}
			fd = protodesc.ToFileDescriptorProto(known)
		}
		for _, dep := range fd.GetDependency() {
			if err := visit(dep); err != nil {
				return err
			}
		}
		done[name] = true
		out = append(out, fd)
		return nil
	}
	for _, name := range names {
		if err := visit(name); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Method returns the gRPC method, as pkg.Service/Method, that Envoy transcodes an HTTP request to, or "" if there is
// none. The query string is ignored.
func (s *Set) Method(verb, path string) string {
	path, _, _ = strings.Cut(path, "?")
	var best []string
	method := ""
	for request, name := range s.methods {
		v, template, _ := strings.Cut(request, " ")
		if v != verb {
			continue
		}
		if rank, ok := matchTemplate(template, path); ok && (method == "" || slices.Compare(rank, best) < 0) {
			best, method = rank, name
		}
	}
	if i := strings.LastIndexByte(method, '.'); i >= 0 {
		method = method[:i] + "/" + method[i+1:]
	}
	return method
}

// matchTemplate reports whether a template without variables matches the path, and returns its rank. The lower rank
// wins. A template with a verb outranks one without; then, segment by segment, a literal outranks *, which outranks **.
func matchTemplate(template, path string) (rank []string, ok bool) {
	template, verb, _ := cutVerb(template)
	rank = []string{"1"}
	if verb != "" {
		rank[0] = "0"
		if path, ok = strings.CutSuffix(path, ":"+verb); !ok {
			return nil, false
		}
	}
	pattern, segments := strings.Split(template, "/"), strings.Split(path, "/")
	for i, p := range pattern {
		switch {
		case p == "**":
			return append(rank, "2"), true
		case i >= len(segments) || p == "*" && segments[i] == "" || p != "*" && p != segments[i]:
			return nil, false
		case p == "*":
			rank = append(rank, "1")
		default:
			rank = append(rank, "0")
		}
	}
	return rank, len(segments) == len(pattern)
}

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
