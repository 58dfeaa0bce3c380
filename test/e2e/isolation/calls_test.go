//go:build integration

package isolation_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestInvalidHeaderEndsNoOtherCall(t *testing.T) {
	_, _, services := start(t, map[string]options{"cart": hashed})
	s := services["cart"]
	stream, err := demo.Chat(metadata.AppendToOutgoingContext(testbed.WithTimeout(t), "x-user", "7"), s.conn, cart)
	must(t, err)
	_, err = stream.Ask("")
	must(t, err)
	for _, pair := range [][]string{
		{"transfer-encoding", "chunked"}, {"keep-alive", "5"}, {"upgrade", "h2c"}, {"connection", "close"},
		{"content-length", "1"}, {"content-length", "many"}, {"trouble", "header"}, {"trouble", "trailer"},
		{"large", strings.Repeat("x", 200<<10)},
	} {
		_, callErr := s.say(testbed.WithTimeout(t), pair...)
		if _, err := stream.Ask(""); err != nil {
			t.Fatalf("a call with %.40q ended with %v, and another stream with %v", pair, callErr, err)
		}
	}
}

// The calls that wait for a new connection take the room that an invalid response makes on a full one.
func TestInvalidResponsesOnFullConnectionsEndNoOtherCall(t *testing.T) {
	_, _, services := start(t, map[string]options{"cart": hashed.with(annotations.StreamsPerConnection, "2")},
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 20 * time.Millisecond}))
	s := services["cart"]
	calls, ctx := errgroup.WithContext(testbed.WithTimeout(t))
	calls.SetLimit(24)
	for i := range 1000 {
		calls.Go(func() error {
			if i%4 == 0 {
				_, _ = s.say(ctx, "trouble", "header")
				return nil
			}
			_, err := s.say(ctx, "large", strings.Repeat("x", (i%50/49)*200<<10))
			return err
		})
	}
	must(t, calls.Wait())
}

func TestBurstAboveTheStreamLimitStaysOnItsPod(t *testing.T) {
	const burst = 150
	for _, limit := range []uint32{2, 100} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			var arrived atomic.Int64
			complete := make(chan struct{})
			hold := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				if arrived.Add(1) == burst {
					close(complete)
				}
				select {
				case <-complete:
				case <-ctx.Done():
				}
				return next(ctx, request)
			}
			_, _, services := start(t, map[string]options{"cart": hashed},
				grpc.MaxConcurrentStreams(limit), grpc.ChainUnaryInterceptor(hold))
			calls, ctx := errgroup.WithContext(testbed.WithTimeout(t))
			pods := make([]string, burst)
			for i := range pods {
				calls.Go(func() (err error) {
					pods[i], err = services["cart"].say(ctx)
					return err
				})
			}
			must(t, calls.Wait())
			for _, pod := range pods {
				if pod != pods[0] {
					t.Fatalf("one key reached %s and %s", pods[0], pod)
				}
			}
		})
	}
}

func TestPushbackStopsRetries(t *testing.T) {
	_, _, services := start(t, map[string]options{
		"annotated": options{}.with(annotations.RetryOn, "unavailable"),
		"routed":    {rule: "retry: {attempts: 2, codes: [503]}"},
		"hedged":    hedged("10s").with(annotations.NumRetries, "2"),
	})
	for name, s := range services {
		for trouble, want := range map[string]int64{"unavailable": 3, "pushback": 1} {
			var trailer metadata.MD
			ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), "trouble", trouble)
			_, err := demo.Say(ctx, s.conn, cart, grpc.Trailer(&trailer))
			if got := s.attempts.Swap(0); got != want || status.Code(err) != codes.Unavailable {
				t.Errorf("%s, %s: %d attempts, want %d: %v", name, trouble, got, want, err)
			}
			if trailer["x-envoy-ratelimited"] != nil || (trailer["grpc-retry-pushback-ms"] != nil) != (trouble == "pushback") {
				t.Errorf("%s, %s: trailer %v", name, trouble, trailer)
			}
		}
	}
}

// The sidecar adds this header itself to stop its retries, and must remove only its own.
func TestServersRateLimitHeaderReachesTheClient(t *testing.T) {
	_, _, services := start(t, map[string]options{"cart": options{}.with(annotations.RetryOn, "unavailable")})
	var trailer metadata.MD
	ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), "trouble", "rate-limited")
	_, err := demo.Say(ctx, services["cart"].conn, cart, grpc.Trailer(&trailer))
	if status.Code(err) != codes.ResourceExhausted || trailer["x-envoy-ratelimited"] == nil {
		t.Errorf("got %v with the trailer %v", err, trailer)
	}
}
