package unknown

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/nodecache"
)

// isReflection reports whether a method is gRPC server reflection, v1 or v1alpha.
func isReflection(service, method string) bool {
	return method == "ServerReflectionInfo" &&
		(service == "grpc.reflection.v1.ServerReflection" || service == "grpc.reflection.v1alpha.ServerReflection")
}

// reflect serves gRPC reflection for the services that a namespace can call. v1 and v1alpha have the same wire format.
func (s *Server) reflect(namespace, pod string, stream grpc.ServerStream) error {
	done, err := s.reflecting.add(namespace, pod)
	if err != nil {
		return status.Errorf(codes.ResourceExhausted,
			"too many open reflection streams (maximum %d per namespace); try again later", s.options.MaxReflection)
	}
	defer done()
	r := reflector{
		knowledge: s.knowledge,
		namespace: namespace,
		parsed:    map[string]*fileSet{},
		holding:   intake.NewHolding(stream.Context()),
	}
	if s.options.Describe != nil {
		r.describe = s.describeFor(namespace, pod)
	}
	for {
		var req reflectionv1.ServerReflectionRequest
		if err := stream.RecvMsg(&req); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		resp := &reflectionv1.ServerReflectionResponse{ValidHost: req.GetHost(), OriginalRequest: &req}
		r.respond(stream.Context(), &req, resp)
		if r.err != nil {
			return r.err
		}
		if err := stream.SendMsg(resp); err != nil {
			return err
		}
	}
}

// maxNamespaceQueries limits a namespace's concurrent calls of [Options.Describe], which has few slots for all.
const maxNamespaceQueries = 2

type describeFunc func(
	context.Context, *nodecache.Owner, uint16, *reflectionv1.ServerReflectionRequest,
) (*reflectionv1.ServerReflectionResponse, error)

// describeFor returns [Options.Describe] within the share of a caller's namespace.
func (s *Server) describeFor(namespace, pod string) describeFunc {
	return func(
		ctx context.Context, o *nodecache.Owner, port uint16, req *reflectionv1.ServerReflectionRequest,
	) (*reflectionv1.ServerReflectionResponse, error) {
		intake.Yield(ctx)
		for {
			changed := s.described.Changed()
			if done, err := s.describing.add(namespace, pod); err == nil {
				defer s.described.Notify()
				defer done()
				return s.options.Describe(ctx, o, port, req)
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
}

// reflector serves one reflection stream. Files with the same name can differ between workloads, so it searches one
// port's files at a time and never mixes them. It is not safe for concurrent use.
type reflector struct {
	knowledge Knowledge
	namespace string
	parsed    map[string]*fileSet // by PortInfo.Hash
	last      *fileSet            // where the last symbol was found
	omitted   []omittedPort       // encountered during the current request
	describe  describeFunc        // may be nil

	holding *intake.Holding // for parsed
	kept    int             // bytes
	err     error           // ends the stream: the caller's namespace has no room for parsed
}

// keep charges more bytes for the parsed files, and reports whether they fit.
func (r *reflector) keep(bytes int) bool {
	r.kept += bytes
	if r.err == nil {
		r.err = r.holding.Set(r.kept)
	}
	return r.err == nil
}

// omittedPort is a port whose descriptors are not cached.
type omittedPort struct {
	owner *nodecache.Owner
	port  uint16
	why   nodecache.Omission
}

// maxPodsQueried is the maximum number of pods queried per request.
const maxPodsQueried = 2

func (r *reflector) respond(ctx context.Context, req *reflectionv1.ServerReflectionRequest, resp *reflectionv1.ServerReflectionResponse) {
	r.omitted = nil
	switch q := req.GetMessageRequest().(type) {
	case *reflectionv1.ServerReflectionRequest_ListServices:
		list := &reflectionv1.ListServiceResponse{}
		for _, name := range r.knowledge.Names(r.namespace) {
			list.Service = append(list.Service, &reflectionv1.ServiceResponse{Name: name})
		}
		resp.MessageResponse = &reflectionv1.ServerReflectionResponse_ListServicesResponse{ListServicesResponse: list}
	case *reflectionv1.ServerReflectionRequest_FileContainingSymbol:
		r.respondWithFiles(ctx, resp, r.findSymbol(q.FileContainingSymbol), "symbol "+q.FileContainingSymbol)
	case *reflectionv1.ServerReflectionRequest_FileByFilename:
		r.respondWithFiles(ctx, resp, r.findFile(q.FileByFilename), "file "+q.FileByFilename)
	default:
		setError(resp, codes.Unimplemented, "unsupported reflection request: only services, symbols and files can be queried")
	}
}

// respondWithFiles responds with the given files. If there are none, it queries the pods whose descriptors are not
// cached.
func (r *reflector) respondWithFiles(ctx context.Context, resp *reflectionv1.ServerReflectionResponse, files [][]byte, what string) {
	if len(files) > 0 {
		resp.MessageResponse = &reflectionv1.ServerReflectionResponse_FileDescriptorResponse{
			FileDescriptorResponse: &reflectionv1.FileDescriptorResponse{FileDescriptorProto: files},
		}
		return
	}
	text := what + " not found"
	for _, p := range r.omitted {
		why := r.queryPod(ctx, p, resp)
		if why == "" {
			return
		}
		text += ": " + why
	}
	setError(resp, codes.NotFound, text)
}

// queryPod forwards the request to a pod of the port's owner and copies its response. It returns the reason on failure,
// or "".
func (r *reflector) queryPod(ctx context.Context, p omittedPort, resp *reflectionv1.ServerReflectionResponse) string {
	why := fmt.Sprintf("the descriptors for port %d of %s are not cached: %s", p.port, p.owner.Name, p.why)
	if r.describe == nil {
		return why
	}
	answer, err := r.describe(ctx, p.owner, p.port, resp.GetOriginalRequest())
	if err != nil {
		return fmt.Sprintf("%s; failed to fetch them from a pod: %v", why, err)
	}
	resp.MessageResponse = answer.GetMessageResponse()
	return ""
}

func setError(resp *reflectionv1.ServerReflectionResponse, code codes.Code, text string) {
	resp.MessageResponse = &reflectionv1.ServerReflectionResponse_ErrorResponse{
		ErrorResponse: &reflectionv1.ErrorResponse{ErrorCode: int32(code), ErrorMessage: text},
	}
}

// findSymbol returns the file that defines a symbol, and its imports. For a service or method, the service's provider
// is searched first.
func (r *reflector) findSymbol(symbol string) [][]byte {
	fileOf := func(fs *fileSet) string { return fs.symbols[symbol] }
	names := r.knowledge.Names(r.namespace)
	parent := symbol[:max(strings.LastIndexByte(symbol, '.'), 0)]
	for _, name := range []string{symbol, parent} {
		if _, ok := slices.BinarySearch(names, name); !ok {
			continue
		}
		if files := r.search([]string{name}, fileOf); files != nil {
			return files
		}
	}
	return r.search(names, fileOf)
}

// findFile returns a file and its imports. It prefers the port in which the client's last file was found, then the
// first port that has the file.
func (r *reflector) findFile(name string) [][]byte {
	if r.last != nil {
		if files := r.last.withImports(name); files != nil {
			return files
		}
	}
	return r.search(r.knowledge.Names(r.namespace), func(*fileSet) string { return name })
}

// search returns the file named by fileOf, with its imports, from the first port of the given services that has it.
func (r *reflector) search(services []string, fileOf func(*fileSet) string) [][]byte {
	seen := map[*fileSet]bool{}
	for _, service := range services {
		for _, o := range r.knowledge.Providers(r.namespace, service) {
			// Not in the iterator: tools/lockorder would assume that each of its callers takes the lock of parse.
			for _, p := range slices.Collect(o.AllPorts()) {
				if p.Omitted != "" {
					if port := (omittedPort{o, p.Port, p.Omitted}); len(r.omitted) < maxPodsQueried && !slices.Contains(r.omitted, port) {
						r.omitted = append(r.omitted, port)
					}
					continue
				}
				fs := r.parse(p)
				if seen[fs] {
					continue
				}
				seen[fs] = true
				if files := fs.withImports(fileOf(fs)); files != nil {
					r.last = fs
					return files
				}
			}
		}
	}
	return nil
}

// fileSet holds the descriptor files of one port.
type fileSet struct {
	files   map[string]file   // by name
	symbols map[string]string // full name to file name
}

type file struct {
	bytes   []byte
	imports []string
}

func (r *reflector) parse(p *nodecache.PortInfo) *fileSet {
	if fs := r.parsed[p.Hash]; fs != nil && p.Hash != "" {
		return fs
	}
	fs := &fileSet{files: map[string]file{}, symbols: map[string]string{}}
	for _, handle := range p.Files {
		raw := []byte(handle.Value())
		var fd descriptorpb.FileDescriptorProto
		decoded, err := intake.DecodedSize(raw, &fd)
		if err != nil {
			continue // skip an invalid file, but keep the server's other files
		}
		if !r.keep(len(raw) + decoded) {
			break
		}
		if proto.Unmarshal(raw, &fd) == nil {
			fs.files[fd.GetName()] = file{bytes: raw, imports: fd.GetDependency()}
			r.keep(intake.SizeOf(&descriptorpb.FileDescriptorProto{Name: fd.Name, Dependency: fd.GetDependency()}))
			fs.addSymbols(&fd, r.keep)
		}
		r.keep(-decoded)
	}
	r.parsed[p.Hash] = fs
	return fs
}

// addSymbols adds the symbols that a file defines, for as long as keep accepts their bytes.
func (fs *fileSet) addSymbols(fd *descriptorpb.FileDescriptorProto, keep func(bytes int) bool) {
	const symbolBytes = 96
	prefix := ""
	if p := fd.GetPackage(); p != "" {
		prefix = p + "."
	}
	add := func(parts ...string) {
		if keep(0) {
			symbol := prefix + strings.Join(parts, ".")
			fs.symbols[symbol] = fd.GetName()
			keep(symbolBytes + len(symbol))
		}
	}
	for _, s := range fd.GetService() {
		add(s.GetName())
		for _, m := range s.GetMethod() {
			add(s.GetName(), m.GetName())
		}
	}
	for _, e := range fd.GetEnumType() {
		add(e.GetName())
	}
	for _, x := range fd.GetExtension() {
		add(x.GetName())
	}
	var addMessage func(path string, m *descriptorpb.DescriptorProto)
	addMessage = func(path string, m *descriptorpb.DescriptorProto) {
		if !keep(0) {
			return
		}
		path += m.GetName()
		add(path)
		for _, e := range m.GetEnumType() {
			add(path, e.GetName())
		}
		for _, x := range m.GetExtension() {
			add(path, x.GetName())
		}
		path += "."
		for _, n := range m.GetNestedType() {
			addMessage(path, n)
		}
	}
	for _, m := range fd.GetMessageType() {
		addMessage("", m)
	}
}

// withImports returns the named file followed by its transitive imports, without duplicates, or nil if there is no such
// file. Imports that the server did not send are omitted.
func (fs *fileSet) withImports(name string) [][]byte {
	if _, ok := fs.files[name]; !ok {
		return nil
	}
	var out [][]byte
	visited := map[string]bool{name: true}
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		f := fs.files[queue[0]]
		out = append(out, f.bytes)
		for _, dep := range f.imports {
			if _, ok := fs.files[dep]; ok && !visited[dep] {
				visited[dep] = true
				queue = append(queue, dep)
			}
		}
	}
	return out
}
