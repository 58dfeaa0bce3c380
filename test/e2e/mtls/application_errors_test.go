//go:build integration

package mtls_test

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Without an agent, nothing keeps a sidecar from ejecting pods for their application's errors.
func TestApplicationErrorsNeverLeadToPlaintext(t *testing.T) {
	var fails atomic.Bool
	fail := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		caller := metadata.ValueFromIncomingContext(ctx, clientCert)
		if !fails.Load() {
			_ = grpc.SetHeader(ctx, metadata.MD{"caller": caller}) // Envoy counts only errors without headers
			return next(ctx, request)
		}
		if caller == nil {
			t.Error("an attempt arrived in plaintext")
		}
		return nil, status.Error(codes.Unavailable, "the database is down")
	}
	retried := func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.RetryOn, "unavailable") }
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Permissive, retried).StartSidecar().Serve(cartService, grpc.UnaryInterceptor(fail))
	n.Expose("cart", corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "grpc", Port: 50051}}}, cart)
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	conn := n.DialSidecar(t, web.Network, "cart:50051")
	n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a, 0 conflicting")
	waitSeenAs(t, conn, cartService, map[string]string{"cart-1-a": "web"})

	n.Agent.Stop()
	fails.Store(true)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, conn, cartService); !hasEjected(t, web) {
			return err
		}
		return nil
	})
	fails.Store(false)
	if _, account, err := callAs(t, conn, cartService); err != nil || account != "web" {
		t.Errorf("the server saw the caller %q, want web: %v", account, err)
	}
}
