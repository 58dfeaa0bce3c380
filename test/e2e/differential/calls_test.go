//go:build integration

package differential_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type kind string

const (
	unary        kind = "Unary"
	serverStream kind = "ServerStream"
	clientStream kind = "ClientStream"
	bidiStream   kind = "BidiStream"
	http1        kind = "HTTP/1.1"
	webSocket    kind = "WebSocket"
	rawTCP       kind = "TCP"
)

func (k kind) isGRPC() bool { return k != http1 && k != webSocket && k != rawTCP }

const (
	callHeader     = "x-call" // carries the call to the server
	echoPrefix     = "x-echo-"
	requestEcho    = "x-request" // describes the request that the server received
	streamMessages = 3
)

// call describes what a client sends and how a server responds, so that all pods behave alike.
type call struct {
	Kind          kind
	ID            uint64 `json:",omitempty"`
	Parallel      int    `json:",omitempty"` // number of concurrent copies; 0 means 1
	NewConnection bool   `json:",omitempty"`
	Idempotent    bool   `json:",omitempty"`
	Encoding      string `json:",omitempty"`
	Metadata      string `json:",omitempty"`
	Key           string `json:",omitempty"` // for hashing
	RequestSize   int    `json:",omitempty"`
	ResponseSize  int    `json:",omitempty"`
	// These name a header of HTTP/1.1 that is invalid in HTTP/2.
	RequestHeader  string `json:",omitempty"`
	ResponseHeader string `json:",omitempty"`

	DelayMS    int        `json:",omitempty"`
	Expires    bool       `json:",omitempty"` // the deadline is short, and the server never ends the call
	Code       codes.Code `json:",omitempty"`
	HTTPStatus int        `json:",omitempty"`
	Pushback   bool       `json:",omitempty"` // the server forbids retries
	FailFirst  int        `json:",omitempty"` // this many attempts end with UNAVAILABLE
	HangFirst  int        `json:",omitempty"` // this many attempts get no response
	ClosesIdle bool       `json:",omitempty"` // the server closes a reused connection as the request arrives

	// pause, if not nil, is called after the first response of a conversation.
	pause func()
}

func (c call) String() string {
	text, _ := json.Marshal(c)
	return string(text)
}

// method returns the gRPC method. Slow and failing calls have their own, because the agent compares pods by method.
func (c call) method() string {
	name := string(c.Kind)
	if c.Idempotent {
		name = "Get"
	}
	if c.Expires || c.Code != codes.OK || c.ResponseHeader != "" || c.DelayMS+c.FailFirst+c.HangFirst > 0 {
		name += "Troubled"
	}
	return name
}

func (c call) headers() metadata.MD {
	md := metadata.Pairs(callHeader, c.String(), hashKey, cmp.Or(c.Key, "alice"))
	switch c.Metadata {
	case "repeated":
		md.Append(echoPrefix+"list", "b", "", "a, c", "b")
	case "binary":
		md.Append(echoPrefix+"bin", "\x00\r\n\xff")
	case "large":
		md.Append(echoPrefix+"token", strings.Repeat("t", 20_000))
	case "many":
		for i := range 120 {
			md.Append(fmt.Sprint(echoPrefix, i), "v")
		}
	}
	if c.RequestHeader != "" {
		md.Append(c.RequestHeader, "chunked")
	}
	return md
}

// echoed returns the headers that servers send back.
func echoed(headers map[string][]string) metadata.MD {
	md := metadata.MD{}
	for name, values := range headers {
		if strings.HasPrefix(strings.ToLower(name), echoPrefix) {
			md.Append(name, values...)
		}
	}
	return md
}

// headerNames returns the sorted names of the headers that are not echoed, except those that a sidecar may add.
func headerNames(headers map[string][]string) (names []string) {
	for name := range headers {
		if name = strings.ToLower(name); !strings.HasPrefix(name, echoPrefix) && !slices.Contains(addedHeaders, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// describe summarizes the headers or trailers of a response.
func describe(headers map[string][]string) string {
	return fmt.Sprint(digest(fmt.Append(nil, map[string][]string(echoed(headers)))), headerNames(headers))
}

// filler is the content of all messages. Its period divides no buffer size.
var filler = bytes.Repeat([]byte("abcdefghijklmnopqrstuvwxyz0123456789."), 33_000)

const digestSize = 8

func digest(data []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(data)) }

// response returns a response that depends on every byte of the request.
func (c call) response(request []byte) []byte {
	return slices.Concat([]byte(digest(request)), filler[:c.ResponseSize])
}

// The statuses of an outcome, besides the other gRPC codes and HTTP statuses.
const (
	succeeded   = "OK"
	unavailable = "Unavailable"
	expired     = "DeadlineExceeded"
	internal    = "Internal"
	refused     = "connection refused"
	closed      = "connection closed"
	timedOut    = "timeout"
)

// outcome is the result of a call.
type outcome struct {
	status   string
	content  string // digests of the messages and metadata that the client received
	message  string
	attempts []attempt
	took     time.Duration
}

func (o outcome) String() string {
	return fmt.Sprintf("%s %.200q at %v", o.status, o.message, o.attempts)
}

func callGRPC(ctx context.Context, conn *grpc.ClientConn, service string, c call) (o outcome) {
	var opts []grpc.CallOption
	if c.Encoding != "" {
		opts = append(opts, grpc.UseCompressor(c.Encoding))
	}
	// The four kinds differ only in the order of their messages.
	stream, err := conn.NewStream(metadata.NewOutgoingContext(ctx, c.headers()),
		&grpc.StreamDesc{ClientStreams: c.Kind == clientStream || c.Kind == bidiStream, ServerStreams: true},
		"/"+service+"/"+c.method(), opts...)
	if err != nil {
		return outcome{status: status.Code(err).String(), message: status.Convert(err).Message()}
	}
	receive := func() {
		var m wrapperspb.BytesValue
		if err = stream.RecvMsg(&m); err == nil {
			o.content += digest(m.Value) + " "
		}
	}
	for i := 0; i < streamMessages && err == nil; i++ {
		// RecvMsg reports why SendMsg failed.
		if stream.SendMsg(wrapperspb.Bytes(filler[i:][:c.RequestSize])) != nil || c.Kind == unary || c.Kind == serverStream {
			break
		}
		if c.Kind == bidiStream {
			if receive(); err == nil && i == 0 && c.pause != nil {
				c.pause()
			}
		}
	}
	_ = stream.CloseSend()
	for err == nil {
		receive()
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	header, _ := stream.Header()
	o.content += fmt.Sprint(describe(header), describe(stream.Trailer()), stream.Trailer()[requestEcho])
	o.status, o.message = status.Code(err).String(), status.Convert(err).Message()
	return o
}

func callHTTP(ctx context.Context, transport *http.Transport, authority string, c call) outcome {
	method, body := http.MethodPost, filler[:c.RequestSize]
	if c.Idempotent || c.Kind == webSocket {
		method, body = http.MethodGet, nil
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+authority+"/v1//items/a%2Fb?q=1", bytes.NewReader(body))
	if err != nil {
		return connectionFailure(ctx, err)
	}
	maps.Copy(req.Header, c.headers())
	if c.Kind == webSocket {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", "websocket")
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return connectionFailure(ctx, err)
	}
	defer resp.Body.Close()
	if upgraded, ok := resp.Body.(io.ReadWriteCloser); ok {
		return converse(ctx, upgraded, c)
	}
	if body, err = io.ReadAll(resp.Body); err != nil {
		return connectionFailure(ctx, err)
	}
	request := resp.Header.Get(requestEcho)
	o := outcome{status: httpStatus(resp.StatusCode), content: digest(body) + " " + describe(resp.Header) + request}
	if request == "" { // not from a server
		o.message = string(body)
	}
	return o
}

func httpStatus(code int) string {
	if code == http.StatusOK {
		return succeeded
	}
	return fmt.Sprint("HTTP ", code)
}

func callTCP(ctx context.Context, conn io.ReadWriteCloser, c call) outcome {
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "%s%v\n", tcpPreface, c); err != nil {
		return connectionFailure(ctx, err)
	}
	return converse(ctx, conn, c)
}

// converse exchanges messages on a connection whose bytes a proxy must not interpret.
func converse(ctx context.Context, conn io.ReadWriteCloser, c call) outcome {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	o, response := outcome{status: succeeded}, make([]byte, digestSize+c.ResponseSize)
	for i := range streamMessages {
		if _, err := conn.Write(filler[i:][:c.RequestSize+1]); err != nil {
			return connectionFailure(ctx, err)
		}
		if _, err := io.ReadFull(conn, response); err != nil {
			return connectionFailure(ctx, err)
		}
		if o.content += digest(response) + " "; i == 0 && c.pause != nil {
			c.pause()
		}
	}
	return o
}

func connectionFailure(ctx context.Context, err error) outcome {
	o := outcome{status: closed, message: err.Error()}
	if errors.Is(err, syscall.ECONNREFUSED) {
		o.status = refused
	} else if ctx.Err() != nil {
		o.status = timedOut
	}
	return o
}
