//go:build integration

package differential_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func (p *pod) serveGRPC(_ any, stream grpc.ServerStream) error {
	ctx := stream.Context()
	md, _ := metadata.FromIncomingContext(ctx)
	var c call
	if err := json.Unmarshal([]byte(strings.Join(md[callHeader], "")), &c); err != nil {
		return status.Error(codes.Unimplemented, "not a generated call")
	}
	from, _ := peer.FromContext(ctx)
	attempt := p.service.attempts.add(c.ID, p, from.LocalAddr, from.Addr)
	time.Sleep(time.Duration(c.DelayMS) * time.Millisecond)

	header, trailer := echoed(md), echoed(md)
	_, hasDeadline := ctx.Deadline()
	trailer.Append(requestEcho, fmt.Sprint(md[":authority"], hasDeadline, headerNames(md)))
	if c.ResponseHeader != "" {
		header.Append(c.ResponseHeader, "chunked")
	}
	if c.Pushback {
		trailer.Append("grpc-retry-pushback-ms", "-1")
	}
	stream.SetTrailer(trailer)
	if attempt <= c.FailFirst {
		c.Code = codes.Unavailable
	}
	hangs, responses := c.Expires || attempt <= c.HangFirst, 0
	switch {
	case c.Kind == serverStream:
		responses = streamMessages
	case c.Kind == bidiStream || c.Code == codes.OK && !hangs:
		responses = 1
	default:
		header = nil // the response has only trailers
	}
	if err := stream.SetHeader(header); err != nil {
		return err
	}
	if err := exchange(stream, c, responses); err != nil {
		return err
	}
	if hangs {
		<-ctx.Done()
		return status.Error(codes.DeadlineExceeded, "the server gave up")
	}
	return status.Error(c.Code, "as requested: 100% ünusual")
}

// exchange reads all requests, and then sends responses. A bidirectional stream also gets one for each request.
func exchange(stream grpc.ServerStream, c call, responses int) error {
	var received []byte
	for {
		var m wrapperspb.BytesValue
		err := stream.RecvMsg(&m)
		if errors.Is(err, io.EOF) {
			break
		}
		if received = append(received, digest(m.Value)...); err == nil && c.Kind == bidiStream {
			err = stream.SendMsg(wrapperspb.Bytes(c.response(received)))
		}
		if err != nil {
			return err
		}
	}
	for range responses {
		if err := stream.SendMsg(wrapperspb.Bytes(c.response(received))); err != nil {
			return err
		}
	}
	return nil
}

func (p *pod) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var c call
	body, err := io.ReadAll(r.Body)
	if err = errors.Join(err, json.Unmarshal([]byte(r.Header.Get(callHeader)), &c)); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	conn := r.Context().Value(connKey{}).(*serverConn)
	conn.requests++
	attempt := p.service.attempts.add(c.ID, p, conn.LocalAddr(), conn.RemoteAddr())
	switch {
	case c.ClosesIdle && attempt == 1 && conn.requests > 1:
		conn.Close()
	case r.Header.Get("Upgrade") == "websocket":
		defer conn.Close()
		if _, buffered, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			respond(buffered, conn, c)
		}
	default:
		maps.Copy(w.Header(), echoed(r.Header))
		w.Header().Set(requestEcho, fmt.Sprint(r.Method, " ", r.Host, r.RequestURI, headerNames(r.Header)))
		w.WriteHeader(cmp.Or(c.HTTPStatus, http.StatusOK))
		_, _ = w.Write(c.response(body))
	}
}

func (p *pod) serveTCP(conn *serverConn) {
	defer conn.Close()
	var c call
	if line, err := conn.reader.ReadBytes('\n'); err == nil && json.Unmarshal(line[len(tcpPreface):], &c) == nil {
		p.service.attempts.add(c.ID, p, conn.LocalAddr(), conn.RemoteAddr())
		respond(conn, conn, c)
	}
}

// respond is the server's side of [converse].
func respond(r io.Reader, w io.Writer, c call) {
	request := make([]byte, c.RequestSize+1)
	for range streamMessages {
		if _, err := io.ReadFull(r, request); err != nil {
			return
		}
		if _, err := w.Write(c.response(request)); err != nil {
			return
		}
	}
}
