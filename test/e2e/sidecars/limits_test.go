//go:build integration

package sidecars_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An application makes all its calls on one connection to the sidecar. By default Envoy limits
// the concurrent streams, the resets and the metadata of a connection. The sidecar must allow
// whatever the server allows.
func TestSidecarSetsNoLimitsToCalls(t *testing.T) {
	w := testbed.NewManifest(t)
	w.Serve("users-1-a", []string{"shop.Users"})
	w.Serve("slow-1-a", []string{"shop.Slow"})
	w.Write()
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	conn := s.StartSidecar(t, "delta", "prod/web-1").Conn

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	chat := func(ctx context.Context, service string) *demo.Stream {
		t.Helper()
		stream, err := demo.Chat(ctx, conn, service)
		if err != nil {
			t.Fatal(err)
		}
		return stream
	}
	ask := func(stream *demo.Stream, what string) {
		t.Helper()
		if _, err := stream.Ask("anybody there?"); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	quiet := chat(ctx, "shop.Users")
	ask(quiet, "a stream")

	// By default, Envoy closes a connection once more than half of 500 calls were reset before their response.
	for range 3000 {
		short, cancel := context.WithCancel(ctx)
		chat(short, "shop.Slow")
		cancel()
	}
	ask(quiet, "the stream beside 3,000 cancelled calls of another service")

	// By default the 1,025th call waits until another one ends.
	for i := range 1100 {
		ask(chat(ctx, "shop.Users"), fmt.Sprintf("stream %d on the connection", i+2))
	}
	large := metadata.NewOutgoingContext(ctx, metadata.MD{})
	for i := range 300 {
		large = metadata.AppendToOutgoingContext(large, fmt.Sprintf("x-entry-%d", i), strings.Repeat("x", 1000))
	}
	ask(chat(large, "shop.Users"), "a call with 300 metadata entries of 1 kB")
	ask(quiet, "the stream after all that")
}
