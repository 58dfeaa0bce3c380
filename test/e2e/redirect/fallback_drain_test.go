//go:build integration

package redirect_test

import (
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
)

// During a rollout, several attempts can fail before kube-proxy has removed a pod.
func TestFallbackEndsAConnectionOnlyAtTheLastAttempt(t *testing.T) {
	o := newOutage(t)
	var refusals atomic.Int32
	addr := o.addService("users", o.listenWith(func(l net.Listener) {
		fixture.ServeRefusing(l, func() bool { return refusals.Add(-1) >= 0 })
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
