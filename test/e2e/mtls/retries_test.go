package mtls_test

import (
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A strict caller has no ClusterIP fallback, and never ejects a pod whose sidecar responds.
func TestBurstsAndLargeCallsAvoidAStoppedApplication(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	a := startServer(n, "cart-1-a", mtls.Strict, cartService)
	b := startServer(n, "cart-1-b", mtls.Strict, cartService)
	conn := n.NewPod("web-1-a", mtls.Strict).StartSidecar().Dial(n.AddService("cart", a, b))
	waitSeenAs(t, conn, cartService, map[string]string{"cart-1-a": "web", "cart-1-b": "web"})
	a.Server.GracefulStop()
	for size, count := range map[int]int{0: 300, 1<<20 - 16: 20} {
		request := wrapperspb.String(strings.Repeat("x", size))
		var calls errgroup.Group
		for range count {
			calls.Go(func() error {
				return conn.Invoke(testbed.WithTimeout(t), "/"+cartService+"/Say", request, &wrapperspb.StringValue{})
			})
		}
		if err := calls.Wait(); err != nil {
			t.Errorf("%d calls of %d bytes: %v", count, size, err)
		}
	}
}
