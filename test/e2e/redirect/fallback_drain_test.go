//go:build integration

package redirect_test

import (
	"io"
	"net"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

// serveRefusing refuses streams while refusals is positive, and counts it down. Other streams get HTTP status 404.
func serveRefusing(conn net.Conn, refusals *atomic.Int32) {
	const status404 = 0x8d // in HPACK's static table
	defer conn.Close()
	frames := http2.NewFramer(conn, conn)
	_, _ = io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
	_ = frames.WriteSettings()
	_ = frames.WriteSettingsAck()
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return
		}
		id := frame.Header().StreamID
		switch {
		case frame.Header().Type != http2.FrameHeaders:
		case refusals.Add(-1) >= 0:
			_ = frames.WriteRSTStream(id, http2.ErrCodeRefusedStream)
		default:
			_ = frames.WriteHeaders(http2.HeadersFrameParam{
				StreamID: id, BlockFragment: []byte{status404}, EndHeaders: true, EndStream: true,
			})
		}
	}
}

// During a rollout, several attempts can fail before kube-proxy has removed a pod.
func TestFallbackEndsAConnectionOnlyAtTheLastAttempt(t *testing.T) {
	o := newOutage(t)
	var refusals atomic.Int32
	addr := o.addService("users", o.listenWith(func(l net.Listener) {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serveRefusing(conn, &refusals)
		}
	}), o.users)[0]
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	o.waitLease(true)
	a.Stop()
	o.waitLease(false)

	conn := o.Dial(addr, "users")
	call := func(refused int32, want codes.Code) (localAddr string) {
		t.Helper()
		refusals.Store(refused)
		var p peer.Peer
		err := conn.Invoke(t.Context(), "/shop.Users/Say", &emptypb.Empty{}, &emptypb.Empty{}, grpc.Peer(&p))
		if status.Code(err) != want {
			t.Fatalf("with %d refusals: got %v, want %v", refused, err, want)
		}
		return p.LocalAddr.String()
	}
	first := call(6, codes.Unimplemented)
	if next := call(0, codes.Unimplemented); next != first {
		t.Errorf("a call whose seventh attempt got a response ended its connection")
	}
	last := call(8, codes.Unavailable)
	if next := call(0, codes.Unimplemented); next == last {
		t.Errorf("a call whose attempts all failed did not end its connection")
	}
}
