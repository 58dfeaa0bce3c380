//go:build integration

package mtls_test

import (
	"context"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestInboundLimitsAreAboveWhatCallersNeed(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	address := n.AddService("cart", startServer(n, "cart-1-a", mtls.Strict, cartService))
	conn := n.NewPod("web-1-a", mtls.Strict).StartSidecar().Dial(address)
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a")
	// This stream ends if the server's sidecar closes the connection.
	witness, err := demo.Chat(t.Context(), conn, cartService)
	must(t, err)
	checkWitness := func(after string) {
		t.Helper()
		if _, err := witness.Ask("still there"); err != nil {
			t.Fatalf("after %s: %v", after, err)
		}
	}
	checkWitness("the start")

	for range 2 {
		ctx, cancel := context.WithCancel(t.Context())
		var streams errgroup.Group
		streams.SetLimit(500)
		for range 5000 {
			streams.Go(func() error {
				stream, err := demo.Chat(ctx, conn, cartService)
				if err == nil {
					_, err = stream.Ask("hello")
				}
				return err
			})
		}
		err := streams.Wait()
		cancel()
		must(t, err)
		checkWitness("canceling 5,000 parallel streams")
	}

	for kilobytes, passes := range map[int]bool{120: true, 140: false, 2000: false} {
		ctx := testbed.WithTimeout(t)
		for range kilobytes / 10 {
			ctx = metadata.AppendToOutgoingContext(ctx, "padding", strings.Repeat("x", 10<<10))
		}
		if _, err := demo.Say(ctx, conn, cartService); (err == nil) != passes {
			t.Errorf("%d KiB of metadata: %v", kilobytes, err)
		}
		checkWitness("a call with large metadata")
	}
}
