//go:build integration

package sidecars_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// gRPC's interoperability tests exit the process on failure. With fatalPanics, only the affected case fails.
type fatalPanics struct{ grpclog.LoggerV2 }

type interopFailure string

func (fatalPanics) Fatal(args ...any) { panic(interopFailure(fmt.Sprint(args...))) }

func (fatalPanics) Fatalln(args ...any) { panic(interopFailure(fmt.Sprint(args...))) }

func (fatalPanics) Fatalf(format string, args ...any) {
	panic(interopFailure(fmt.Sprintf(format, args...)))
}

func init() {
	grpclog.SetLoggerV2(fatalPanics{grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard)})
}

// behaviour is something that an application does with one connection. do returns what the
// application observes.
type behaviour struct {
	dial []grpc.DialOption
	name string
	do   func(ctx context.Context, conn *grpc.ClientConn) string
	// throughSidecar is what the application observes through a sidecar, if Envoy cannot behave
	// like a direct connection. docs/guides/retries-and-timeouts.md lists these cases.
	throughSidecar string
}

// interopCase is one of gRPC's interoperability tests.
func interopCase(name string, do func(context.Context, testpb.TestServiceClient, ...grpc.CallOption)) behaviour {
	return behaviour{name: name, do: func(ctx context.Context, conn *grpc.ClientConn) (seen string) {
		defer func() {
			if f, ok := recover().(interopFailure); ok {
				seen = string(f)
			}
		}()
		do(ctx, testpb.NewTestServiceClient(conn))
		return "passed"
	}}
}

// openDuplexStream opens a stream, and waits for its first message.
func openDuplexStream(ctx context.Context, conn *grpc.ClientConn) (testpb.TestService_FullDuplexCallClient, error) {
	s, err := testpb.NewTestServiceClient(conn).FullDuplexCall(ctx)
	if err != nil {
		return nil, err
	}
	return s, exchangeMessages(s)
}

// exchangeMessages sends a message on a stream and waits for the response.
func exchangeMessages(s testpb.TestService_FullDuplexCallClient) error {
	err := s.Send(&testpb.StreamingOutputCallRequest{ResponseParameters: []*testpb.ResponseParameters{{Size: 10}}})
	if err == nil {
		_, err = s.Recv()
	}
	return err
}

// besideIdleStream runs do while an idle stream is open on the same connection, and then checks
// that the stream still works.
func besideIdleStream(name string, do func(ctx context.Context, conn *grpc.ClientConn) error) behaviour {
	return behaviour{name: name, do: func(ctx context.Context, conn *grpc.ClientConn) string {
		quiet, err := openDuplexStream(ctx, conn)
		if err == nil {
			err = do(ctx, conn)
		}
		if err == nil {
			err = exchangeMessages(quiet)
		}
		return fmt.Sprint(err)
	}}
}

// openDuplexStreams opens several streams at a time, because on a busy machine each round trip waits for the scheduler.
func openDuplexStreams(ctx context.Context, conn *grpc.ClientConn, n int) error {
	var opening errgroup.Group
	opening.SetLimit(50)
	for i := range n {
		opening.Go(func() error {
			if _, err := openDuplexStream(ctx, conn); err != nil {
				return fmt.Errorf("stream %d: %w", i, err)
			}
			return nil
		})
	}
	return opening.Wait()
}

// slowRequest gets its response after 1,000 seconds, longer than any test waits.
var slowRequest = &testpb.StreamingOutputCallRequest{ResponseParameters: []*testpb.ResponseParameters{{Size: 1, IntervalUs: 1e9}}}

// metadataOf returns metadata with a number of entries, each with a value of size bytes.
func metadataOf(entries, size int) metadata.MD {
	md := metadata.MD{}
	for i := range entries {
		md.Set(fmt.Sprintf("x-entry-%d", i), strings.Repeat("x", size))
	}
	return md
}

const (
	// largeMetadata is a method that responds with 1 MiB of headers and 1 MiB of trailers.
	largeMetadata = "/grpc.testing.TestService/MuchMetadata"
	// echoMetadata is a method that responds with the metadata keys that it received.
	echoMetadata = "/grpc.testing.TestService/SameMetadata"
)

func serveMetadataMethods(_ any, s grpc.ServerStream) error {
	switch method, _ := grpc.MethodFromServerStream(s); method {
	case largeMetadata:
	case echoMetadata:
		md, _ := metadata.FromIncomingContext(s.Context())
		return errors.Join(s.RecvMsg(&testpb.Empty{}), s.SendHeader(metadata.Pairs("x-got", fmt.Sprint(slices.Sorted(maps.Keys(md))))), s.SendMsg(&testpb.Empty{}))
	default:
		return status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	s.SetTrailer(metadataOf(1024, 1024))
	return errors.Join(s.RecvMsg(&testpb.Empty{}), s.SendHeader(metadataOf(1024, 1024)), s.SendMsg(&testpb.Empty{}))
}

// uploads is the first case, since the test checks the memory of the sidecar after it. Uploads
// must not need more than 64 MiB, a usual memory limit of a sidecar container.
const uploads = "100 MiB uploads"

// interopServerEnv makes the test binary run gRPC's interoperability server on the given address. It needs a separate
// process, because its handlers keep running after their calls end.
const interopServerEnv = "FINGERPOST_E2E_INTEROP"

func interopServer(addr string) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	s := grpc.NewServer(grpc.UnknownServiceHandler(serveMetadataMethods))
	testpb.RegisterTestServiceServer(s, interop.NewTestServer())
	reflection.Register(s)
	_ = s.Serve(l) // until the test kills the process
}

var behaviours = []behaviour{
	{name: uploads, do: func(ctx context.Context, conn *grpc.ClientConn) string {
		var all sync.WaitGroup
		seen := make([]string, 4)
		for i := range seen {
			all.Go(func() {
				s, err := testpb.NewTestServiceClient(conn).StreamingInputCall(ctx)
				part := &testpb.StreamingInputCallRequest{Payload: &testpb.Payload{Body: make([]byte, 1<<20)}}
				for range 100 {
					if err == nil {
						err = s.Send(part)
					}
				}
				if err != nil {
					seen[i] = err.Error()
					return
				}
				sum, err := s.CloseAndRecv()
				seen[i] = fmt.Sprint(sum.GetAggregatedPayloadSize(), err)
			})
		}
		all.Wait()
		return strings.Join(seen, ", ")
	}},
	interopCase("empty_unary", interop.DoEmptyUnaryCall),
	interopCase("large_unary", interop.DoLargeUnaryCall),
	interopCase("client_streaming", interop.DoClientStreaming),
	interopCase("server_streaming", interop.DoServerStreaming),
	interopCase("ping_pong", interop.DoPingPong),
	interopCase("empty_stream", interop.DoEmptyStream),
	interopCase("timeout_on_sleeping_server", interop.DoTimeoutOnSleepingServer),
	interopCase("cancel_after_begin", interop.DoCancelAfterBegin),
	interopCase("cancel_after_first_response", interop.DoCancelAfterFirstResponse),
	interopCase("custom_metadata", interop.DoCustomMetadata),
	interopCase("status_code_and_message", interop.DoStatusCodeAndMessage),
	interopCase("special_status_message", interop.DoSpecialStatusMessage),
	interopCase("pick_first_unary", func(ctx context.Context, tc testpb.TestServiceClient, _ ...grpc.CallOption) {
		interop.DoPickFirstUnary(ctx, tc)
	}),
	{name: "unimplemented_service", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		_, err := testpb.NewUnimplementedServiceClient(conn).UnimplementedCall(ctx, &testpb.Empty{})
		return status.Code(err).String()
	}},
	{name: "unimplemented_method", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		return status.Code(conn.Invoke(ctx, "/grpc.testing.TestService/UnimplementedCall", &testpb.Empty{}, &testpb.Empty{})).String()
	}},
	besideIdleStream("5,000 streams at a time", func(ctx context.Context, conn *grpc.ClientConn) error {
		return openDuplexStreams(ctx, conn, 5000)
	}),
	besideIdleStream("10,000 cancelled calls", func(ctx context.Context, conn *grpc.ClientConn) error {
		for range 10000 {
			short, cancel := context.WithCancel(ctx)
			s, err := testpb.NewTestServiceClient(conn).FullDuplexCall(short)
			if err == nil {
				err = s.Send(slowRequest)
			}
			cancel()
			if err != nil {
				return err
			}
		}
		return nil
	}),
	besideIdleStream("3,000 calls cancelled at once", func(ctx context.Context, conn *grpc.ClientConn) error {
		short, cancel := context.WithCancel(ctx)
		defer cancel()
		return openDuplexStreams(short, conn, 3000)
	}),
	besideIdleStream("100 uploads that the server does not read", func(ctx context.Context, conn *grpc.ClientConn) error {
		for range 100 {
			s, err := testpb.NewTestServiceClient(conn).FullDuplexCall(ctx)
			if err == nil {
				err = s.Send(slowRequest)
			}
			if err != nil {
				return err
			}
			go func() {
				for s.Send(&testpb.StreamingOutputCallRequest{Payload: &testpb.Payload{Body: make([]byte, 1<<20)}}) == nil {
				}
			}()
		}
		time.Sleep(200 * time.Millisecond) // until the flow-control windows are full
		return nil
	}),
	besideIdleStream("100 answers that the caller does not read", func(ctx context.Context, conn *grpc.ClientConn) error {
		for range 100 {
			much := slices.Repeat([]*testpb.ResponseParameters{{Size: 1 << 20}}, 20)
			if _, err := testpb.NewTestServiceClient(conn).StreamingOutputCall(ctx, &testpb.StreamingOutputCallRequest{ResponseParameters: much}); err != nil {
				return err
			}
		}
		time.Sleep(200 * time.Millisecond)
		return nil
	}),
	besideIdleStream("300 calls past their deadline", func(ctx context.Context, conn *grpc.ClientConn) error {
		var all sync.WaitGroup
		errs := make([]error, 300)
		for i := range errs {
			all.Go(func() {
				short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				s, err := testpb.NewTestServiceClient(conn).FullDuplexCall(short)
				if err == nil {
					_ = s.Send(slowRequest)
					_, err = s.Recv()
				}
				if status.Code(err) != codes.DeadlineExceeded {
					errs[i] = err
				}
			})
		}
		all.Wait()
		return errors.Join(errs...)
	}),
	{name: "1 MiB of metadata", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		_, err := testpb.NewTestServiceClient(conn).EmptyCall(metadata.NewOutgoingContext(ctx, metadataOf(1024, 1024)), &testpb.Empty{})
		return status.Code(err).String()
	}},
	{name: "1 MiB of metadata in the answer", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		var header, trailer metadata.MD
		err := conn.Invoke(ctx, largeMetadata, &testpb.Empty{}, &testpb.Empty{}, grpc.Header(&header), grpc.Trailer(&trailer))
		return fmt.Sprint(err, len(header["x-entry-1023"]), len(trailer["x-entry-1023"]))
	}},
	{name: "metadata as the other side has it", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		var header, trailer metadata.MD
		err := conn.Invoke(metadata.AppendToOutgoingContext(ctx, "x-mine", "1"), echoMetadata, &testpb.Empty{}, &testpb.Empty{}, grpc.Header(&header), grpc.Trailer(&trailer))
		return fmt.Sprint(header["x-got"], slices.Sorted(maps.Keys(header)), slices.Sorted(maps.Keys(trailer)), err)
	}, throughSidecar: "[[:authority content-type user-agent x-forwarded-proto x-mine]] [content-type date x-got] [] <nil>"},
	{name: "an entry of 1 MiB", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		_, err := testpb.NewTestServiceClient(conn).EmptyCall(metadata.NewOutgoingContext(ctx, metadataOf(1, 1<<20)), &testpb.Empty{})
		return status.Code(err).String()
	}, throughSidecar: "Unavailable"},
	{name: "100,000 small messages to a slow reader", do: func(ctx context.Context, conn *grpc.ClientConn) string {
		s, err := testpb.NewTestServiceClient(conn).StreamingOutputCall(ctx, &testpb.StreamingOutputCallRequest{ResponseParameters: slices.Repeat([]*testpb.ResponseParameters{{}}, 100_000)})
		if err != nil {
			return err.Error()
		}
		got := 0
		for ; err == nil; got++ {
			if got%20_000 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
			_, err = s.Recv()
		}
		return fmt.Sprint(got-1, err)
	}},
	{
		name: "a server that ends a stream before its caller has read it",
		// The responses exceed this window, but fit the sidecar's buffer.
		dial: []grpc.DialOption{grpc.WithStaticStreamWindowSize(64 << 10)},
		do: func(ctx context.Context, conn *grpc.ClientConn) string {
			s, err := testpb.NewTestServiceClient(conn).FullDuplexCall(ctx)
			if err != nil {
				return err.Error()
			}
			_ = s.Send(&testpb.StreamingOutputCallRequest{ResponseParameters: slices.Repeat([]*testpb.ResponseParameters{{Size: 10_000}}, 30)})
			_ = s.Send(&testpb.StreamingOutputCallRequest{ResponseStatus: &testpb.EchoStatus{Code: int32(codes.Aborted), Message: "enough"}})
			time.Sleep(100 * time.Millisecond)
			for err == nil {
				_, err = s.Recv()
			}
			return status.Code(err).String()
		},
	},
}

// An application observes the same behavior whether it calls a pod directly, through the sidecar, or through
// redirection. The cases are gRPC's interoperability tests, plus calls that Envoy would reject, delay, cut off or
// buffer by default.
func TestSidecarChangesNothingAboutACall(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	n.Network.Claim(t, "10.77.5.1")
	const addr = "10.77.5.1:50051"
	startInteropServer(t, n.Network, addr)
	n.AddService("test", []string{"10.96.0.10"}, n.Add(testbed.NewPod("test-1-a", "10.77.5.1", 50051)))
	c := n.NewCaller("web-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	checkBehaviours(t, behaviours, n.Network, addr, c.Network,
		map[string]string{"through the sidecar": fmt.Sprintf("127.0.0.1:%d", n.EgressPort), "redirected": "10.96.0.10:80"}, c.Envoy)
}

// The same applies with mTLS, where the server's sidecar passes on the caller's identity.
func TestTLSChangesNothingAboutACall(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	server, caller := n.NewPod("test-1-a", mtls.Strict).StartSidecar(), n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	addr := server.IP + ":50051"
	startInteropServer(t, server.Network, addr)
	clusterIP := n.AddService("test", server.SetReady())
	conn := caller.Dial(clusterIP)
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := testpb.NewTestServiceClient(conn).EmptyCall(t.Context(), &testpb.Empty{})
		return err
	})
	withCaller := slices.Clone(behaviours)
	for i := range withCaller {
		b := &withCaller[i]
		b.throughSidecar = strings.Replace(b.throughSidecar, "x-forwarded-proto", "x-forwarded-client-cert x-forwarded-proto", 1)
		if b.name == "1 MiB of metadata" {
			b.throughSidecar = "Unavailable" // the inbound listener accepts 128 KiB
		}
	}
	checkBehaviours(t, withCaller, n.Network, addr, caller.Network, map[string]string{"by TLS": clusterIP}, caller.Sidecar.Envoy, server.Sidecar.Envoy)
}

func startInteropServer(t *testing.T, network *harness.Network, addr string) {
	server := exec.Command(os.Args[0])
	server.Env, server.Stderr = append(os.Environ(), interopServerEnv+"="+addr), os.Stderr
	if err := network.Start(server); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
}

// checkBehaviours compares direct calls from the host with calls from a pod along each of the given paths.
func checkBehaviours(t *testing.T, all []behaviour, host *harness.Network, addr string, pod *harness.Network, ways map[string]string, sidecars ...*harness.Envoy) {
	for _, b := range all {
		t.Run(b.name, func(t *testing.T) {
			do := func(network *harness.Network, addr string) string {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				conn := testbed.DialFrom(t, network, addr, b.dial...)
				defer conn.Close()
				return b.do(ctx, conn)
			}
			want := do(host, addr)
			if b.throughSidecar != "" {
				if b.throughSidecar == want {
					t.Errorf("a direct call gives %q too: remove throughSidecar", want)
				}
				want = b.throughSidecar
			}
			for way, addr := range ways {
				if got := do(pod, addr); got != want {
					t.Errorf("%s: %.300s\nwant %.300s", way, got, want)
				}
			}
			for _, e := range sidecars {
				if now := testbed.ProcStatus(t, e.Pid(), "RssAnon"); b.name == uploads && now > 64<<10 {
					t.Errorf("the sidecar has %d MiB of memory", now>>10)
				}
			}
		})
	}
}
