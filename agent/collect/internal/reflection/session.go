package reflection

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The methods of the two versions of reflection. Both versions have the same messages on
// the wire, so the session uses the messages of v1 for both.
const (
	methodV1      = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
	methodV1Alpha = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"
)

type (
	request  = reflectionpb.ServerReflectionRequest
	response = reflectionpb.ServerReflectionResponse
)

// session sends sequential requests to one server, using one stream at a time. It matches responses by order, since not
// every server sets original_request. It is not safe for concurrent use.
type session struct {
	ctx         context.Context
	end         context.CancelCauseFunc
	wall        *time.Timer // cancels ctx after Budget.Wall
	conn        *connection
	client      *grpc.ClientConn
	budget      Budget
	codec       *codec
	descriptors *descriptorSet

	method     string                                      // method of the reflection version in use
	stream     grpc.BidiStreamingClient[request, response] // nil if no stream is open
	cancel     context.CancelFunc                          // cancels the stream
	streams    int                                         // opened with this method
	unexpected int                                         // responses of a different kind than requested
}

const (
	// maxUnexpected limits unsolicited responses.
	maxUnexpected = 64
	// closeTimeout is how long the server may take to end a half-closed stream. It is
	// short, since an open stream delays the server's graceful stop.
	closeTimeout = 50 * time.Millisecond
)

var (
	// errWall is the context's cancellation cause after Budget.Wall.
	errWall = errors.New("reflection session timed out")
	// errNoMoreRequests means that no more requests may be sent. Data received so far remains valid.
	errNoMoreRequests = errors.New("no more requests")
)

func newSession(ctx context.Context, addr netip.AddrPort, b Budget, dial DialFunc) (*session, error) {
	b = b.orDefault()
	if dial == nil {
		dial = DialTCP
	}
	conn := &connection{dial: dial, addr: addr}
	client, err := grpc.NewClient("passthrough:///"+addr.String(),
		grpc.WithContextDialer(conn.dialOnce),
		grpc.WithNoProxy(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableHealthCheck(),
		grpc.WithIdleTimeout(0),
		grpc.WithUserAgent("fingerpost-collect"),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: b.Wall, MaxDelay: b.Wall},
			MinConnectTimeout: b.Wall,
		}),
	)
	if err != nil {
		return nil, &Failure{Class: Unreachable, Detail: err.Error()}
	}
	// The context has no deadline. gRPC would propagate one to the server, and a server that ends the stream at the
	// deadline would look as if it had no answer.
	ctx, end := context.WithCancelCause(ctx)
	return &session{
		ctx: ctx, end: end, wall: time.AfterFunc(b.Wall, func() { end(errWall) }),
		conn: conn, client: client, budget: b, codec: &codec{budget: b}, descriptors: newDescriptorSet(b),
	}, nil
}

// close closes the stream gracefully, then closes the connection.
func (s *session) close() {
	s.closeStream()
	_ = s.client.Close()
	s.wall.Stop()
	s.end(nil)
}

// connect waits up to Budget.Connect for the connection to become ready or fail.
func (s *session) connect() (ready, timeout bool) {
	ctx, cancel := context.WithTimeout(s.ctx, s.budget.Connect)
	defer cancel()
	s.client.Connect()
	begun := false
	for {
		state := s.client.GetState()
		switch {
		case state == connectivity.Ready:
			return true, false
		case state == connectivity.TransientFailure, state == connectivity.Shutdown, state == connectivity.Idle && begun:
			return false, false
		}
		begun = begun || state != connectivity.Idle
		if !s.client.WaitForStateChange(ctx, state) {
			return false, true
		}
	}
}

// refusal means that the server cannot or will not list its services. It is a result, not a failure.
type refusal struct {
	state  nodecache.PortState
	detail string
}

func (r *refusal) Error() string { return string(r.state) + ": " + r.detail }

// listServices returns the service names that the server lists. It tries v1, and falls back to v1alpha on the same
// connection.
func (s *session) listServices() ([]string, error) {
	var ends [2]*status.Status
	for i, method := range [...]string{methodV1, methodV1Alpha} {
		s.cancelStream()
		s.method, s.streams = method, 0
		resp, err := s.roundTrip(&request{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}},
			func(r *response) bool { return r.GetListServicesResponse() != nil })
		if err == nil {
			var names []string
			for _, svc := range resp.GetListServicesResponse().GetService() {
				names = append(names, svc.GetName())
			}
			return names, nil
		}
		if err := finalError(err); err != nil {
			return nil, err
		}
		ends[i] = status.Convert(err)
	}
	v1, v1Alpha := ends[0], ends[1]
	isUnknown := func(st *status.Status) bool { return st.Code() == codes.Unimplemented || isPlainHTTP(st) }
	switch {
	case isPlainHTTP(v1) && isPlainHTTP(v1Alpha):
		return nil, &refusal{nodecache.PortNotGRPC, "speaks HTTP/2 but not gRPC"}
	case isUnknown(v1) && isUnknown(v1Alpha):
		return nil, &refusal{nodecache.PortNoReflection, "has no reflection service"}
	case v1.Code() != codes.Unimplemented:
		return nil, statusFailure(Unavailable, "reflection v1", v1)
	}
	return nil, statusFailure(Unavailable, "reflection v1alpha", v1Alpha)
}

// finalError returns the session's error if v1alpha would fail the same way, or nil if v1alpha is worth trying.
func finalError(err error) error {
	if f := (*Failure)(nil); errors.As(err, &f) {
		return f
	}
	st := status.Convert(err)
	switch code := st.Code(); {
	case isDenied(code):
		return &refusal{nodecache.PortDenied, statusDetail("reflection", st)}
	case code == codes.Unimplemented, code == codes.Unknown, code == codes.Internal, code == codes.Unavailable:
		return nil
	}
	return statusFailure(Unavailable, "reflection", st)
}

// isDenied reports whether the server denied this client access to reflection.
func isDenied(c codes.Code) bool { return c == codes.Unauthenticated || c == codes.PermissionDenied }

// isPlainHTTP reports whether the status represents a non-gRPC HTTP response other than a 5xx. gRPC exposes this only
// in the status message.
func isPlainHTTP(st *status.Status) bool {
	_, code, ok := strings.Cut(st.Message(), "unexpected HTTP status code received from server: ")
	return ok && !strings.HasPrefix(code, "5")
}

func statusFailure(class, what string, st *status.Status) error {
	return &Failure{Class: class, Detail: statusDetail(what, st)}
}

// statusDetail returns the status as one line of limited length.
func statusDetail(what string, st *status.Status) string {
	msg := strings.Join(strings.Fields(st.Message()), " ")
	return fmt.Sprintf("%s: %s: %s", what, st.Code(), format.Truncate(msg, 200))
}

// requestDescriptors requests the file of every service that no received file describes.
func (s *session) requestDescriptors(names []string) error {
	for _, name := range names {
		if s.descriptors.methods[name] != nil {
			continue
		}
		err := s.requestFiles(&request{MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: name}})
		if err != nil {
			return ignoreNoMoreRequests(err)
		}
	}
	return nil
}

// requestImports requests the imports that the server did not send with the importing
// file. Some servers send one file at a time.
func (s *session) requestImports() error {
	requested := map[string]bool{}
	for {
		missing := s.descriptors.missingImports(requested)
		if len(missing) == 0 {
			return nil
		}
		for _, name := range missing {
			if s.descriptors.names[name] {
				continue // included in an earlier response
			}
			requested[name] = true
			if len(requested) > s.budget.Files {
				return budgetFailure("files")
			}
			err := s.requestFiles(&request{MessageRequest: &reflectionpb.ServerReflectionRequest_FileByFilename{FileByFilename: name}})
			if err != nil {
				return ignoreNoMoreRequests(err)
			}
		}
	}
}

func ignoreNoMoreRequests(err error) error {
	if errors.Is(err, errNoMoreRequests) {
		return nil
	}
	return err
}

func hasFiles(r *response) bool { return r.GetFileDescriptorResponse() != nil }

// requestFiles requests descriptor files and adds them to the set. A file that the server does not have is not an
// error. It returns errNoMoreRequests or a *Failure.
func (s *session) requestFiles(req *request) error {
	resp, err := s.roundTrip(req, hasFiles)
	if err != nil {
		if f := (*Failure)(nil); errors.As(err, &f) || errors.Is(err, errNoMoreRequests) {
			return err
		} else if e := (errorResponse{}); errors.As(err, &e) {
			return nil
		}
		switch st := status.Convert(err); {
		case isDenied(st.Code()):
			return errNoMoreRequests
		case st.Code() == codes.Unavailable || st.Code() == codes.Canceled:
			return statusFailure(Unavailable, "reflection", st)
		}
		return nil // some servers end the stream instead of responding that there is no such file
	}
	for _, raw := range resp.GetFileDescriptorResponse().GetFileDescriptorProto() {
		if err := s.descriptors.add(raw); err != nil {
			return err
		}
	}
	return nil
}

// errorResponse is an error reported inside a response. The stream remains open.
type errorResponse struct{ *status.Status }

func (e errorResponse) Error() string              { return e.Err().Error() }
func (e errorResponse) GRPCStatus() *status.Status { return e.Status }

// roundTrip sends one request and returns the first response that is wanted. It opens a
// stream if none is open. The error is a *Failure if the session must end,
// errNoMoreRequests if no further stream may be opened, an errorResponse, or the status
// with which the server ended the stream.
func (s *session) roundTrip(req *request, isWanted func(*response) bool) (*response, error) {
	if s.stream == nil {
		if s.streams == s.budget.Streams {
			return nil, errNoMoreRequests
		}
		s.streams++
		if err := s.openStream(); err != nil {
			return nil, s.streamError(err)
		}
	}
	// If Send returns io.EOF, Recv returns the status.
	if err := s.stream.Send(req); err != nil && !errors.Is(err, io.EOF) {
		return nil, s.streamError(err)
	}
	for {
		resp, err := s.stream.Recv()
		if err != nil {
			return nil, s.streamError(err)
		}
		if e := resp.GetErrorResponse(); e != nil {
			// Some servers send errors with code OK.
			return nil, errorResponse{status.New(cmp.Or(codes.Code(e.GetErrorCode()), codes.Unknown), e.GetErrorMessage())}
		}
		if resp.MessageResponse == nil {
			return nil, errorResponse{status.New(codes.Unknown, "empty response")}
		}
		if isWanted(resp) {
			return resp, nil
		}
		if s.unexpected++; s.unexpected > maxUnexpected {
			return nil, &Failure{Class: Nonsense, Detail: "too many unsolicited responses"}
		}
	}
}

func (s *session) openStream() error {
	ctx, cancel := context.WithCancel(s.ctx)
	stream, err := s.client.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, s.method,
		grpc.ForceCodecV2(s.codec), grpc.MaxCallRecvMsgSize(s.budget.Answer))
	if err != nil {
		cancel()
		return err
	}
	s.stream, s.cancel = &grpc.GenericClientStream[request, response]{ClientStream: stream}, cancel
	return nil
}

// streamError cancels the stream and classifies its error.
func (s *session) streamError(err error) error {
	s.cancelStream()
	switch {
	case s.codec.exceeded != "":
		return budgetFailure(s.codec.exceeded)
	case errors.Is(context.Cause(s.ctx), errWall):
		return &Failure{Class: Deadline, Detail: fmt.Sprintf("no complete response within %s", s.budget.Wall)}
	case errors.Is(err, io.EOF):
		return status.Error(codes.Unknown, "the stream ended without a response")
	}
	switch st := status.Convert(err); st.Code() {
	case codes.DeadlineExceeded:
		return statusFailure(Deadline, "reflection", st)
	case codes.ResourceExhausted:
		return statusFailure(Exhausted, "reflection", st)
	}
	return err
}

// cancelStream cancels the stream immediately.
func (s *session) cancelStream() {
	if s.stream != nil {
		s.cancel()
		s.stream = nil
	}
}

// closeStream half-closes the stream and waits up to closeTimeout for the server to end it. An open stream would block
// the server's graceful stop.
func (s *session) closeStream() {
	if s.stream == nil {
		return
	}
	defer time.AfterFunc(closeTimeout, s.cancel).Stop()
	defer s.cancelStream()
	if s.stream.CloseSend() != nil {
		return
	}
	for range maxUnexpected {
		if _, err := s.stream.Recv(); err != nil {
			return
		}
	}
}

// From RFC 9113, sections 4.1 and 6.5.
const (
	frameHeaderSize      = 9
	settingSize          = 6
	maxConcurrentStreams = 0x3
	recommendedStreams   = 100
)

// streamLimit returns the stream limit in the server's first SETTINGS frame if it is unusually low, and otherwise 0.
func (c *connection) streamLimit() uint8 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !isSettings(c.received) {
		return 0
	}
	end := min(frameHeaderSize+int(binary.BigEndian.Uint32(c.received)>>8), len(c.received))
	for s := c.received[frameHeaderSize:end]; len(s) >= settingSize; s = s[settingSize:] {
		id, value := binary.BigEndian.Uint16(s), binary.BigEndian.Uint32(s[2:])
		if id == maxConcurrentStreams && value < recommendedStreams {
			return uint8(value)
		}
	}
	return 0
}
