//go:build integration

package mtls_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// A strict caller has no ClusterIP fallback, and by default never ejects a pod whose sidecar responds.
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

// The pod stays ready until its probe fails. With retry-on, a burst of retries would exceed the retry budget.
func TestBusyCallerAvoidsAStoppedApplication(t *testing.T) {
	for _, algorithm := range []string{"adaptive", "round-robin"} {
		t.Run(algorithm, func(t *testing.T) { testBusyCaller(t, algorithm) })
	}
}

func testBusyCaller(t *testing.T, algorithm string) {
	withBudget := func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.RetryOn, "unavailable")
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.LoadBalancer, algorithm)
	}
	for _, mode := range []string{mtls.Disabled, mtls.Permissive, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			a := n.NewPod("cart-1-a", mode, withBudget).StartSidecar().Serve(cartService)
			b := n.NewPod("cart-1-b", mode, withBudget).StartSidecar().Serve(cartService)
			web := n.NewPod("web-1-a", mode).StartSidecar()
			conn := web.Dial(n.AddService("cart", a, b))
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a", "cart-1-b")
			a.Server.GracefulStop() // otherwise the next call can reach the sidecar before the connection's end does
			call := func() error { _, err := testbed.Call(t, conn, cartService); return err }
			rig.Eventually(t, testbed.Timeout, func() error {
				// The pod can lose its weight before it has failed often enough to be ejected.
				if must(t, call()); !hasEjected(t, web) && (algorithm != "adaptive" || !hasLostWeight(t, web, a)) {
					return errors.New("the pod is not ejected, and keeps its weight")
				}
				return nil
			})
			var calls errgroup.Group
			calls.SetLimit(50)
			for range 500 {
				calls.Go(call)
			}
			must(t, calls.Wait())
		})
	}
}

// hasLostWeight reports whether a server has its own locality, or less than 1% of a full endpoint weight.
func hasLostWeight(t *testing.T, caller, server *testbed.TLSPod) bool {
	low := regexp.MustCompile(regexp.QuoteMeta(server.IP) + `:\d+::(sub_zone::weighted/|weight::\d{2,4}\n)`)
	return low.MatchString(caller.Sidecar.Admin(t, "/clusters"))
}

func hasEjected(t *testing.T, p *testbed.TLSPod) bool {
	return strings.Contains(p.Sidecar.Admin(t, "/clusters"), "failed_outlier_check")
}

func TestResponseOfAnApplicationCausesNoRetryOrEjection(t *testing.T) {
	for _, mode := range []string{mtls.Disabled, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			var runs atomic.Int64
			var fails atomic.Bool
			n.NewPod("cart-1-a", mode).StartSidecar().Serve(cartService, grpc.UnaryInterceptor(
				func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
					runs.Add(1)
					retry := metadata.Pairs(resources.RetryHeader, "1")
					if fails.Load() { // a trailers-only response
						_ = grpc.SetTrailer(ctx, retry)
						return nil, status.Error(codes.Unavailable, "the database is down")
					}
					_ = grpc.SetHeader(ctx, retry)
					return next(ctx, request)
				}))
			web := n.NewPod("web-1-a", mode).StartSidecar()
			mtlsfixture.WaitCode(t, web, codes.OK)
			for i := range 20 {
				runs.Store(0)
				fails.Store(i >= 10)
				if _, err := testbed.Call(t, web.Sidecar.Conn, cartService); runs.Load() != 1 {
					t.Fatalf("call %d ran %d times: %v", i, runs.Load(), err)
				}
			}
			if hasEjected(t, web) {
				t.Error("the pod is ejected")
			}
		})
	}
}
