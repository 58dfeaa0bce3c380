//go:build integration

package guides_test

import (
	"context"
	"fmt"
	"maps"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// node runs a page's examples with an agent, a controller and sidecars.
type node struct {
	*testbed.TLSNode
	*guide
	pods []*testbed.TLSPod
}

func newNode(t *testing.T, page string) *node {
	api := harness.SharedAPIServer(t)
	api.InstallCRDs(t, harness.GatewayCRDs(t)...)
	setup := readGuide(t, api, page, "shop")
	setup.run("kubectl apply -f daemonset/components/controller/authorization.yaml", "")
	rig.Eventually(t, testbed.Timeout, func() error { return setup.shell("kubectl get "+authz.CRDName, "").Run() })
	n := testbed.NewTLSNode(t, nil)
	return &node{TLSNode: n, guide: readGuide(t, api, page, n.API.NS)}
}

// pod creates a pod with a TLS mode and further labels.
func (n *node) pod(id, mode string, more map[string]string) *testbed.TLSPod {
	n.t.Helper()
	p := n.NewPod(id, mode, func(p *corev1.Pod) {
		if maps.Copy(p.Labels, more); more[rolloutsHash] != "" {
			delete(p.Labels, "pod-template-hash")
		}
	})
	n.pods = append(n.pods, p)
	return p
}

func app(name string) map[string]string { return map[string]string{"app": name} }

// setService creates a Service, or changes its selector, and returns its ClusterIP and port. It writes the
// EndpointSlice like the controller that does not run.
func (n *node) setService(name string, port corev1.ServicePort, selector map[string]string) string {
	t := n.t
	t.Helper()
	services, slices := n.API.Client.CoreV1().Services(n.API.NS), n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS)
	service, err := services.Get(t.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		service = &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}}
		service.Spec.Ports, service.Spec.Selector = []corev1.ServicePort{port}, selector
		service, err = services.Create(t.Context(), service, metav1.CreateOptions{})
	} else if err == nil {
		service.Spec.Selector = selector
		service, err = services.Update(t.Context(), service, metav1.UpdateOptions{})
	}
	must(t, err)
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &port.Name, Port: &port.Port, AppProtocol: port.AppProtocol}},
	}
	for _, p := range n.pods {
		if labels.SelectorFromSet(selector).Matches(labels.Set(p.Pod.Labels)) {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
				Addresses:  []string{p.IP},
				Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
				TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: n.API.NS, Name: p.Pod.Name, UID: p.Pod.UID},
			})
		}
	}
	if _, err = slices.Update(t.Context(), slice, metav1.UpdateOptions{}); apierrors.IsNotFound(err) {
		_, err = slices.Create(t.Context(), slice, metav1.CreateOptions{})
	}
	must(t, err)
	return fmt.Sprintf("%s:%d", service.Spec.ClusterIP, port.Port)
}

var grpcPort = corev1.ServicePort{Name: "grpc", Port: 50051}

// waitCode waits until a call on a new connection ends with a status, and returns that connection. No kube-proxy runs,
// so only redirected connections reach a ClusterIP.
func (n *node) waitCode(from *testbed.TLSPod, address string, want codes.Code) (conn *grpc.ClientConn) {
	n.t.Helper()
	rig.Eventually(n.t, testbed.Timeout, func() error {
		ctx, cancel := context.WithTimeout(n.t.Context(), testbed.Timeout/10)
		defer cancel()
		conn = from.Dial(address)
		if _, err := demo.Say(ctx, conn, cartService); status.Code(err) != want {
			return fmt.Errorf("the call of %s to %s ended with %v, want %s", from.ID, address, err, want)
		}
		return nil
	})
	return conn
}
