//go:build integration

package sidecars_test

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The tests in this file show rows of docs/reference/differences.md. If one fails, Envoy may have improved.

// startCart starts a server behind the Service cart, and the sidecar of a caller.
func startCart(t *testing.T, opts ...grpc.ServerOption) (*testbed.Sidecar, *demo.Sample) {
	n := testbed.NewRouteNode(t)
	pod, server := n.Serve("cart-1-a", []string{"shop.Cart"}, opts...)
	n.AddService("cart", pod)
	n.AddService("empty")
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	return sidecar, server
}

func TestWaitForReadyOfTheClientHasNoEffect(t *testing.T) {
	sidecar, _ := startCart(t)
	conn := testbed.Dial(t, sidecar.Conn.Target(), grpc.WithAuthority("empty:80"))
	if _, err := testbed.Call(t, conn, "shop.Cart", grpc.WaitForReady(true)); status.Code(err) != codes.Unavailable {
		t.Errorf("the call ended with %v", err)
	}
}
