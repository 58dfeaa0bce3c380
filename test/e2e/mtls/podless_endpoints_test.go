//go:build integration

package mtls_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// addServiceWith creates a Service for a pod, after edit has changed it. It returns the ClusterIP with the port.
func addServiceWith(
	n *testbed.TLSNode, name string, pod *testbed.TLSPod, edit func(*corev1.Service, *discoveryv1.EndpointSlice),
) string {
	objects := testbed.NewService(name, 0, "grpc", pod.Pod)
	service, slice := objects[0].(*corev1.Service), objects[1].(*discoveryv1.EndpointSlice)
	service.Namespace, service.UID, service.Spec.ClusterIP, slice.Namespace = n.API.NS, "", "", n.API.NS
	edit(service, slice)
	service, err := n.API.Client.CoreV1().Services(n.API.NS).Create(n.T.Context(), service, metav1.CreateOptions{})
	must(n.T, err)
	_, err = n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS).Create(n.T.Context(), slice, metav1.CreateOptions{})
	must(n.T, err)
	return service.Spec.ClusterIP + ":80"
}

// webSeenAs is the caller that a server sees in a call from the workload web, by the mode of both pods.
var webSeenAs = map[string]string{mtls.Strict: "web", mtls.Disabled: plaintext}

func TestEndpointWithoutTargetRefIsCalled(t *testing.T) {
	for mode, account := range webSeenAs {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			cart, web := startServer(n, "cart-1-a", mode, cartService), n.NewPod("web-1-a", mode).StartSidecar()
			clusterIP := addServiceWith(n, "cart", cart, func(s *corev1.Service, e *discoveryv1.EndpointSlice) {
				s.Spec.Selector, e.Endpoints[0].TargetRef = nil, nil
			})

			want := map[string]string{"cart-1-a": account}
			waitSeenAs(t, n.DialSidecar(t, web.Network, "cart:80"), cartService, want)
			if mode == mtls.Strict { // otherwise the ClusterIP needs kube-proxy
				waitSeenAs(t, web.Dial(clusterIP), cartService, want)
			}
		})
	}
}

// A deleted pod that keeps running stands in for a new pod that stale relays have not delivered.
func TestEndpointWhosePodIsNotKnownYetIsCalled(t *testing.T) {
	for mode, account := range webSeenAs {
		t.Run(mode, func(t *testing.T) {
			n, want := testbed.NewTLSNode(t, nil), map[string]string{"cart-1-a": account}
			cart := startServer(n, "cart-1-a", mode, cartService)
			clusterIP := n.AddService("cart", cart)
			running := n.DialSidecar(t, n.NewPod("web-1-b", mode).StartSidecar().Network, "cart:80")
			waitSeenAs(t, running, cartService, want)
			n.API.Remove(t, cart.Pod)
			n.RestartAgent("--state-dir", "")

			web := n.NewPod("web-1-a", mode).StartSidecar()
			waitSeenAs(t, n.DialSidecar(t, web.Network, "cart:80"), cartService, want)
			waitOutput(n, "proxies", "web-1-b")
			waitSeenAs(t, running, cartService, want)
			if mode == mtls.Strict {
				waitSeenAs(t, web.Dial(clusterIP), cartService, want)
				waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --authority cart:80 --from "+web.ID, "mTLS to 1 of 1 endpoint")
			}
		})
	}
}
