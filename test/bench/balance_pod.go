package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	cartService = "shop.v1.Cart"
	cartPort    = 50051

	getMethod   = "/" + cartService + "/Get"
	listMethod  = "/" + cartService + "/List"  // like Get, but it can be slow on its own
	pingMethod  = "/" + cartService + "/Ping"  // always responds immediately
	watchMethod = "/" + cartService + "/Watch" // a stream that stays idle after its first response
)

// cartPod is a gRPC server that stays Ready whatever its behavior.
type cartPod struct {
	name, ip string
	created  time.Time
	revision int
	server   *grpc.Server               // nil if the server is another process
	began    *atomic.Pointer[time.Time] // see [setup]

	// mu protects the queue.
	mu    sync.Mutex
	queue podQueue
}

// anHourAgo is the default creation time of pods, which are therefore past their warm-up.
var anHourAgo = time.Now().Add(-time.Hour)

func cartIP(i int) string { return fmt.Sprintf("127.0.%d.%d", 20+i/250, 1+i%250) }

func newCartPod(s *scenario, i int, began *atomic.Pointer[time.Time]) (*cartPod, error) {
	p := &cartPod{
		name:    fmt.Sprintf("cart-%d", i),
		ip:      cartIP(i),
		created: anHourAgo,
		server:  grpc.NewServer(),
		began:   began,
		queue:   podQueue{scenario: s, index: i, random: newRandom()},
	}

	service := grpc.ServiceDesc{ServiceName: cartService, Metadata: "cart.proto"}
	descriptor := &descriptorpb.ServiceDescriptorProto{Name: proto.String("Cart")}
	for _, method := range []string{getMethod, listMethod, pingMethod, watchMethod} {
		service.Streams = append(service.Streams, grpc.StreamDesc{
			StreamName:    path.Base(method),
			ServerStreams: true,
			Handler:       func(_ any, stream grpc.ServerStream) error { return p.handle(method, stream) },
		})
		descriptor.Method = append(descriptor.Method, &descriptorpb.MethodDescriptorProto{
			Name:            proto.String(path.Base(method)),
			InputType:       proto.String(".shop.v1.Empty"),
			OutputType:      proto.String(".shop.v1.Empty"),
			ServerStreaming: proto.Bool(method == watchMethod),
		})
	}
	p.server.RegisterService(&service, nil)
	if !s.reflection {
		return p, nil
	}
	files, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{{
		Name:        proto.String("cart.proto"),
		Package:     proto.String("shop.v1"),
		Syntax:      proto.String("proto3"),
		MessageType: []*descriptorpb.DescriptorProto{{Name: proto.String("Empty")}},
		Service:     []*descriptorpb.ServiceDescriptorProto{descriptor},
	}}})
	if err != nil {
		return nil, err
	}
	options := reflection.ServerOptions{Services: p.server, DescriptorResolver: files}
	reflectionv1.RegisterServerReflectionServer(p.server, reflection.NewServerV1(options))
	return p, nil
}

func (p *cartPod) address() string { return fmt.Sprintf("%s:%d", p.ip, cartPort) }

func (p *cartPod) handle(method string, stream grpc.ServerStream) error {
	var size wrapperspb.DoubleValue
	if err := stream.RecvMsg(&size); err != nil {
		return err
	}
	if method == getMethod || method == listMethod {
		if err := p.work(stream.Context(), call{method: method, size: size.Value}); err != nil {
			return err
		}
	}
	if err := stream.SendMsg(&emptypb.Empty{}); err != nil {
		return err
	}
	if method == watchMethod {
		<-stream.Context().Done()
	}
	return nil
}

func (p *cartPod) work(ctx context.Context, c call) error {
	began := p.began.Load()
	if began == nil { // a sidecar is being recorded
		return sleep(ctx, time.Duration(float64(usualWork)*(0.5+rand.Float64())))
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(callDeadline)
	}
	p.mu.Lock()
	c.at = time.Since(*began)
	done, ok := p.queue.serve(c, deadline.Sub(*began))
	p.mu.Unlock()
	if !ok {
		return status.Error(codes.Unavailable, "no connection to the database")
	}
	return sleep(ctx, time.Until(began.Add(done)))
}

func (p *cartPod) arrivalsSince(start time.Duration) []time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queue.arrivalsSince(start)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
