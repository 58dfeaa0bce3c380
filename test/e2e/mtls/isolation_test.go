//go:build integration

package mtls_test

import (
	"context"
	"errors"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestTroubleOfOneCallStaysWithThatCall(t *testing.T) {
	misbehave := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if metadata.ValueFromIncomingContext(ctx, "unavailable") != nil {
			return nil, status.Error(codes.Unavailable, "the database is down")
		}
		if metadata.ValueFromIncomingContext(ctx, "invalid-response") != nil {
			_ = grpc.SetHeader(ctx, metadata.Pairs("transfer-encoding", "chunked"))
		}
		return next(ctx, request)
	}
	retried := func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.RetryOn, "unavailable") }
	n := testbed.NewTLSNode(t, nil)
	n.NewPod("cart-1-a", mtls.Strict, retried).StartSidecar().
		Serve(cartService, grpc.UnaryInterceptor(misbehave), grpc.MaxConcurrentStreams(4))
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	mtlsfixture.WaitCode(t, web, codes.OK)
	conn := web.Sidecar.Conn
	stream := testbed.OpenStreamTo(t, conn, cartService, "cart-1-a")

	// The lease can expire on an overloaded machine. Without a lease, every round ejects the pod.
	rig.Eventually(t, testbed.Timeout, func() error {
		for _, key := range []string{"keep-alive", "invalid-response", "unavailable"} {
			for range 5 {
				if _, err := demo.Say(metadata.AppendToOutgoingContext(testbed.WithTimeout(t), key, "1"), conn, cartService); err == nil {
					t.Errorf("a call with %s succeeded", key)
				}
			}
		}
		if hasEjected(t, web) {
			return errors.New("the pod is ejected")
		}
		return nil
	})
	testbed.CheckStreamStays(t, stream, "cart-1-a")

	var burst errgroup.Group
	for range 100 {
		burst.Go(func() error { _, err := testbed.Call(t, conn, cartService); return err })
	}
	must(t, burst.Wait())
}
