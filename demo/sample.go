// Package demo demonstrates Fingerpost on loopback, without a cluster. It runs sample gRPC servers, the agent, gRPC
// clients and, if it is installed, Envoy. Tests use the sample servers too.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"
	v1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Sample is a gRPC server with reflection. Each of its services has the methods Say (unary), Watch (server
// streaming) and Chat (bidirectional streaming), with messages of type google.protobuf.StringValue. Every method
// responds with the server's name. A Sample is safe for concurrent use.
type Sample struct {
	Name string

	lis   net.Listener
	grpc  *grpc.Server
	files *protoregistry.Files

	// mu protects calls, by service.
	mu    sync.Mutex
	calls map[string]int
}

// StartSample starts a server at an address, such as 127.0.0.2:0.
func StartSample(name, addr string, services []string, opts ...grpc.ServerOption) (*Sample, error) {
	lis, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("sample %s: %w", name, err)
	}
	s := &Sample{Name: name, lis: lis, files: &protoregistry.Files{}, calls: map[string]int{}, grpc: grpc.NewServer(opts...)}
	wrappers := wrapperspb.File_google_protobuf_wrappers_proto
	if err := s.files.RegisterFile(wrappers); err != nil {
		return nil, err
	}
	for _, name := range services {
		file, err := protodesc.NewFile(describe(name), s.files)
		if err == nil {
			err = s.files.RegisterFile(file)
		}
		if err != nil {
			return nil, fmt.Errorf("sample service %s: %w", name, err)
		}
		s.grpc.RegisterService(s.service(name), s)
	}
	v1.RegisterServerReflectionServer(s.grpc, reflection.NewServerV1(reflection.ServerOptions{
		Services: s.grpc, DescriptorResolver: s.files, ExtensionResolver: protoregistry.GlobalTypes,
	}))
	go func() { _ = s.grpc.Serve(lis) }() // returns on Stop
	return s, nil
}

// Addr returns the address of the server.
func (s *Sample) Addr() string { return s.lis.Addr().String() }

// Port returns the port of Addr.
func (s *Sample) Port() int { return s.lis.Addr().(*net.TCPAddr).Port }

// IP returns the IP address of Addr.
func (s *Sample) IP() string { return s.lis.Addr().(*net.TCPAddr).IP.String() }

// Stop stops the server immediately, and cancels all calls.
func (s *Sample) Stop() { s.grpc.Stop() }

// GracefulStop stops the server after all in-flight calls have finished.
func (s *Sample) GracefulStop() { s.grpc.GracefulStop() }

// Calls returns the number of calls that the service has received.
func (s *Sample) Calls(service string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[service]
}

// describe returns the file descriptor of a service.
func describe(service string) *descriptorpb.FileDescriptorProto {
	dot := strings.LastIndexByte(service, '.')
	message := proto.String(".google.protobuf.StringValue")
	method := func(name string, client, server bool) *descriptorpb.MethodDescriptorProto {
		return &descriptorpb.MethodDescriptorProto{
			Name: proto.String(name), InputType: message, OutputType: message,
			ClientStreaming: proto.Bool(client), ServerStreaming: proto.Bool(server),
		}
	}
	return &descriptorpb.FileDescriptorProto{
		Name:       proto.String(strings.ReplaceAll(service, ".", "/") + ".proto"),
		Package:    proto.String(service[:max(dot, 0)]),
		Dependency: []string{"google/protobuf/wrappers.proto"},
		Syntax:     proto.String("proto3"),
		Service: []*descriptorpb.ServiceDescriptorProto{{
			Name: proto.String(service[dot+1:]),
			Method: []*descriptorpb.MethodDescriptorProto{
				method("Say", false, false), method("Watch", false, true), method("Chat", true, true),
			},
		}},
	}
}

func (s *Sample) service(name string) *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: name,
		HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{{MethodName: "Say", Handler: func(srv any, ctx context.Context, dec func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			var in wrapperspb.StringValue
			if err := dec(&in); err != nil {
				return nil, err
			}
			say := func(context.Context, any) (any, error) {
				s.count(name)
				return s.response(in.Value), nil
			}
			if intercept == nil {
				return say(ctx, &in)
			}
			return intercept(ctx, &in, &grpc.UnaryServerInfo{Server: srv, FullMethod: "/" + name + "/Say"}, say)
		}}},
		Streams: []grpc.StreamDesc{
			{StreamName: "Watch", ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
				var in wrapperspb.StringValue
				if err := stream.RecvMsg(&in); err != nil {
					return err
				}
				s.count(name)
				// The client ends the stream, so that a test can keep the stream open.
				if err := stream.SendMsg(s.response(in.Value)); err != nil {
					return err
				}
				<-stream.Context().Done()
				return nil
			}},
			{StreamName: "Chat", ServerStreams: true, ClientStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
				s.count(name)
				for {
					var in wrapperspb.StringValue
					if err := stream.RecvMsg(&in); err != nil {
						return nil // the client has closed the stream, or is gone
					}
					if err := stream.SendMsg(s.response(in.Value)); err != nil {
						return err
					}
				}
			}},
		},
		Metadata: strings.ReplaceAll(name, ".", "/") + ".proto",
	}
}

func (s *Sample) count(service string) {
	s.mu.Lock()
	s.calls[service]++
	s.mu.Unlock()
}

func (s *Sample) response(text string) *wrapperspb.StringValue {
	if text == "" {
		return wrapperspb.String(s.Name)
	}
	return wrapperspb.String(s.Name + ": " + text)
}

// Say calls the unary method of a sample service, and returns the name of the server.
func Say(ctx context.Context, conn grpc.ClientConnInterface, service string, opts ...grpc.CallOption) (string, error) {
	var out wrapperspb.StringValue
	err := conn.Invoke(ctx, "/"+service+"/Say", wrapperspb.String(""), &out, opts...)
	return out.Value, err
}

// Stream is an open call of the method Chat.
type Stream struct{ grpc.ClientStream }

// Chat opens a bidirectional stream.
func Chat(ctx context.Context, conn grpc.ClientConnInterface, service string) (*Stream, error) {
	cs, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/"+service+"/Chat")
	return &Stream{cs}, err
}

// Ask sends a text on the stream and returns the response, which begins with the name of the server.
func (s *Stream) Ask(text string) (string, error) {
	// A send on a stream that has ended returns io.EOF, and only the receive has its status.
	if err := s.SendMsg(wrapperspb.String(text)); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	var out wrapperspb.StringValue
	err := s.RecvMsg(&out)
	return out.Value, err
}
