package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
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
)

const (
	cartService = "shop.v1.Cart"
	cartPort    = 50051

	getMethod   = "/" + cartService + "/Get"
	listMethod  = "/" + cartService + "/List"  // like Get, but it can be slow on its own
	pingMethod  = "/" + cartService + "/Ping"  // always responds immediately
	watchMethod = "/" + cartService + "/Watch" // a stream that stays idle after its first response

	pausePeriod = 4 * time.Second
)

// behavior describes how a pod serves Get and List.
type behavior struct {
	work         time.Duration // the mean; a call takes between 50% and 150% of it
	slowList     bool
	fails        bool
	serial       bool          // calls queue for one worker
	pause, phase time.Duration // the pod stops for pause in every pausePeriod
}

// cartPod is a gRPC server that stays Ready whatever its behavior.
type cartPod struct {
	name, ip string
	server   *grpc.Server
	behavior atomic.Pointer[behavior]
	worker   chan struct{}

	// mu protects arrivals, the start times of the calls to Get and List.
	mu       sync.Mutex
	arrivals []time.Time
}

func newCartPod(i int, work time.Duration, withReflection bool) (*cartPod, error) {
	p := &cartPod{
		name:   fmt.Sprintf("cart-%d", i),
		ip:     fmt.Sprintf("127.0.20.%d", i+1),
		server: grpc.NewServer(),
		worker: make(chan struct{}, 1),
	}
	p.behavior.Store(&behavior{work: work})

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
	if !withReflection {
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
	if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
		return err
	}
	if method == getMethod || method == listMethod {
		if err := p.work(stream.Context(), method); err != nil {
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

func (p *cartPod) work(ctx context.Context, method string) error {
	p.mu.Lock()
	p.arrivals = append(p.arrivals, time.Now())
	p.mu.Unlock()

	b := p.behavior.Load()
	if b.fails {
		return status.Error(codes.Unavailable, "no connection to the database")
	}
	if b.serial {
		select {
		case p.worker <- struct{}{}:
			defer func() { <-p.worker }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	work := time.Duration(float64(b.work) * (0.5 + rand.Float64()))
	if b.slowList && method == listMethod {
		work *= slowdown
	}
	paused := max(0, b.pause-(time.Duration(time.Now().UnixNano())+b.phase)%pausePeriod)
	return sleep(ctx, paused+work)
}

// arrivalsSince returns the times of the calls since start, relative to start and in ascending order.
func (p *cartPod) arrivalsSince(start time.Time) (times []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	first, _ := slices.BinarySearchFunc(p.arrivals, start, time.Time.Compare)
	for _, at := range p.arrivals[first:] {
		times = append(times, at.Sub(start))
	}
	return times
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
