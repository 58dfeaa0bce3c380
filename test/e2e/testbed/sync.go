package testbed

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// sync is [fixture.Sync] for the pods, Services and EndpointSlices of the API server. A watch delivers changes in order,
// so an agent that shows a new object has read all earlier changes of that kind.
func (n *TLSNode) sync() {
	t, a := n.T, n.Agent
	t.Helper()
	if notify.IsClosed(a.Done) {
		return
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := NewClusterIn(t, n.API.APIServer)
	waitServices := func(want int) {
		t.Helper()
		rig.Until(t, Timeout, "the agent catches up with the API server", func() bool {
			return want == len(slices.DeleteFunc(a.Services(), func(s resources.ServiceView) bool {
				return s.Namespace != c.NS || len(s.Endpoints) == 0
			}))
		})
	}

	// The markers declare their gRPC services, so nothing connects to them.
	pod := NewPod("marker-1-a", "", 80)
	pod.Annotations = map[string]string{annotations.Services: "80=marker.Pod"}
	pod.OwnerReferences, pod.Spec.NodeName = nil, "marker"
	pod = c.Create(pod, "192.0.2.250")
	services, endpoints := c.Client.CoreV1().Services(c.NS), c.Client.DiscoveryV1().EndpointSlices(c.NS)
	meta := metav1.ObjectMeta{
		Name:        "marker",
		Labels:      map[string]string{discoveryv1.LabelServiceName: "marker"},
		Annotations: map[string]string{annotations.Services: "80=marker.Service"},
	}
	must(services.Create(t.Context(), &corev1.Service{
		ObjectMeta: meta,
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{}))
	must(endpoints.Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  meta,
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Port: new(int32(80))}},
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.251"}}},
	}, metav1.CreateOptions{}))
	waitServices(2)

	c.Remove(t, pod)
	must(nil, endpoints.Delete(t.Context(), meta.Name, metav1.DeleteOptions{}))
	must(nil, services.Delete(t.Context(), meta.Name, metav1.DeleteOptions{}))
	waitServices(0)
	fixture.Sync(a)
}

// WaitDisconnected makes calls until the channel has lost its connection, and has failed to reconnect.
func WaitDisconnected(t *testing.T, conn *grpc.ClientConn, service string) {
	t.Helper()
	rig.Eventually(t, Timeout, func() error {
		if _, err := Call(t, conn, service); conn.GetState() != connectivity.TransientFailure {
			return fmt.Errorf("the channel is %s after a call that ended with %v", conn.GetState(), err)
		}
		return nil
	})
}
