// Package mtlsfixture provides the helpers that the packages mtls and costs share. They build on [testbed.TLSNode].
package mtlsfixture

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// CartService is the gRPC service that the helpers call.
const CartService = "shop.v1.Cart"

// WaitCode waits until a pod's call to [CartService] ends with the code, and returns the message.
func WaitCode(t *testing.T, from *testbed.TLSPod, want codes.Code) (message string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := testbed.Call(t, from.Sidecar.Conn, CartService)
		message = status.Convert(err).Message()
		if status.Code(err) != want {
			return fmt.Errorf("the call of %s ends with %v, want %s", from.ID, err, want)
		}
		return nil
	})
	return message
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WithLimits sets the rate limits of a new pod.
func WithLimits(limits string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.RateLimits, limits) }
}

// SetLimits changes the rate limits of a running pod.
func SetLimits(n *testbed.TLSNode, p *testbed.TLSPod, limits string) {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, annotations.RateLimits, limits)
	_, err := n.API.Client.CoreV1().Pods(n.API.NS).Patch(n.T.Context(), p.Pod.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	must(n.T, err)
}
