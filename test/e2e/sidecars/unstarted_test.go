//go:build integration

package sidecars_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startCaller starts an agent for the manifest, and a sidecar.
func startCaller(w *testbed.Manifest) *testbed.Sidecar {
	w.T.Helper()
	s := testbed.NewNode(w.T)
	s.StartAgent(w.T, "--source", w.Write().Source()).WaitReady()
	return s.StartSidecar(w.T, "delta", "prod/web")
}

// checkBurst makes n concurrent calls, which must all end with the wanted code.
func checkBurst(t *testing.T, n int, want codes.Code, call func() error) {
	t.Helper()
	errs := make([]error, n)
	var calls sync.WaitGroup
	for i := range errs {
		calls.Go(func() { errs[i] = call() })
	}
	calls.Wait()
	wrong := map[string]int{}
	for _, err := range errs {
		if status.Code(err) != want {
			wrong[fmt.Sprint(err)]++
		}
	}
	for result, count := range wrong {
		t.Errorf("%d of %d calls ended with %s, want %s", count, n, result, want)
	}
}

// sayBytes returns a function that calls shop.v1.Cart with a text of the given size.
func sayBytes(t *testing.T, conn *grpc.ClientConn, size int) func() error {
	request := wrapperspb.String(strings.Repeat("x", size))
	return func() error {
		return conn.Invoke(testbed.WithTimeout(t), "/"+cart+"/Say", request, &wrapperspb.StringValue{})
	}
}

func TestCallsThatNoServerStartedReachAnotherPod(t *testing.T) {
	refusing := func(t *testing.T) string { return startRefuser(t).Addr().String() }
	for _, c := range []struct {
		name        string
		badPod      func(*testing.T) string
		calls, size int
		annotations []string
	}{
		{"burst to a stopped pod", deadAddr, 300, 0, nil},
		{"burst of refused streams", refusing, 300, 0, nil},
		{"burst with num-retries", deadAddr, 300, 0, []string{annotations.NumRetries, "3"}},
		{"burst with wait-for-ready", deadAddr, 300, 0, []string{annotations.WaitForReady, "5s"}},
		{"large calls to a stopped pod", deadAddr, 20, 1<<20 - 16, nil},
		{"large refused streams", refusing, 20, 1<<20 - 16, nil},
		{"retry-on", deadAddr, 10, 0, []string{annotations.RetryOn, "unavailable"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := testbed.NewManifest(t)
			// Without ejection, every burst meets the bad pod.
			settings := append([]string{annotations.OutlierDetection, "off"}, c.annotations...)
			AddDeclared(w, "cart-1-bad", c.badPod(t), settings...)
			AddDeclared(w, "cart-2-good", testbed.StartServer(t, "good", 0, []string{cart}).Addr(), settings...)
			e := startCaller(w)
			for range 3 {
				checkBurst(t, c.calls, codes.OK, sayBytes(t, e.Conn, c.size))
			}
			if ClusterStat(e, "upstream_rq_retry") == 0 {
				t.Error("no call was retried")
			}
		})
	}
}

func TestBurstAboveTheServersStreamLimitLosesNoCall(t *testing.T) {
	w := testbed.NewManifest(t)
	for _, id := range []string{"cart-1-a", "cart-1-b"} {
		w.Serve(id, []string{cart}, grpc.MaxConcurrentStreams(10))
	}
	e := startCaller(w)
	checkBurst(t, 300, codes.OK, sayBytes(t, e.Conn, 0))
}

func TestRetriesOfStartedCallsHaveABudget(t *testing.T) {
	w := testbed.NewManifest(t)
	var executed atomic.Int64
	ServeFailing(w, "cart-1-a", &executed, annotations.RetryOn, "unavailable")
	e := startCaller(w)
	checkBurst(t, 300, codes.Unavailable, sayBytes(t, e.Conn, 0))
	if denied := ClusterStat(e, "upstream_rq_retry_overflow"); denied == 0 || executed.Load() >= 3*300 {
		t.Errorf("300 calls were executed %d times, and the budget denied %d retries", executed.Load(), denied)
	}
}

func TestBurstOfExpiredCallsFailsNoLaterCall(t *testing.T) {
	w := testbed.NewManifest(t)
	hang := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if len(metadata.ValueFromIncomingContext(ctx, hangHeader)) > 0 {
			<-t.Context().Done()
		}
		return next(ctx, req)
	}
	for _, id := range []string{"cart-1-a", "cart-1-b", "cart-1-c"} {
		w.Serve(id, []string{cart}, grpc.UnaryInterceptor(hang))
	}
	e := startCaller(w)
	testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b", "cart-1-c")
	for range 3 {
		checkBurst(t, 300, codes.DeadlineExceeded, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			_, err := demo.Say(metadata.AppendToOutgoingContext(ctx, hangHeader, "true"), e.Conn, cart)
			return err
		})
		checkBurst(t, 30, codes.OK, sayBytes(t, e.Conn, 0))
	}
}
