//go:build integration

package sources_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// grpcRoute returns a GRPCRoute whose parent and backend are the Service web of the namespace.
func grpcRoute(ns, name string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GRPCRoute",
		"metadata": map[string]any{"namespace": ns, "name": name},
		"spec": map[string]any{
			"parentRefs": []any{map[string]any{"group": "", "kind": "Service", "name": "web"}},
			"rules":      []any{map[string]any{"backendRefs": []any{map[string]any{"name": "web", "port": int64(80)}}}},
		},
	}}
}

// WaitRoutes waits until the routes component has the wanted state, and the agent has the given number of GRPCRoutes.
func WaitRoutes(a *testbed.Agent, want, objects string) {
	a.T.Helper()
	rig.Eventually(a.T, testbed.Timeout, func() error {
		got, n := a.Part("routes"), a.Metric(`fingerpost_gateway_objects{kind="GRPCRoute"}`)
		if got != want || n != objects {
			return fmt.Errorf("routes are %q, %s GRPCRoutes; want %q, %s", got, n, want, objects)
		}
		return nil
	})
}

// Neither the port's name nor its appProtocol marks it as gRPC. The agent queries it because it is a GRPCRoute backend.
func TestBackendOfAGRPCRouteIsCollected(t *testing.T) {
	testbed.RequireOwnNetwork(t)
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	p, _ := w.Serve("web-1-a", []string{"shop.v1.Web"})
	p.Spec.Containers[0].Ports[0].Name = "api"
	w.Objects = testbed.NewService("web", 1, "api", p)
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	WaitRoutes(a, "on", "0")
	a.WaitProvider("shop.v1.Web", "nobody")
	w.Objects = append(w.Objects, grpcRoute("prod", "r"))
	w.Write()
	a.WaitProvider("shop.v1.Web", "web-1-a, 0 conflicting")
	WaitRoutes(a, "on", "1")
}

// The agent reads GRPCRoutes from the API server with the DaemonSet's RBAC permissions.
func TestRoutesOfTheAPIServerAreRead(t *testing.T) {
	testbed.RequireOwnNetwork(t)
	c := testbed.NewCluster(t)
	crds := harness.GatewayCRDs(t)
	c.InstallCRDs(t, crds...)
	t.Cleanup(func() { c.RemoveCRDs(t, crds...) })
	web := testbed.StartServer(t, "web-1-a", 0, []string{"shop.v1.Web"})
	p := testbed.NewPod("web-1-a", "", web.Port())
	p.Spec.Containers[0].Ports[0].Name = "api"
	p = c.Create(p, web.IP())
	_, err := c.Client.CoreV1().Services(c.NS).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Name: "api", Port: 80}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	name, port := "api", int32(web.Port())
	_, err = c.Client.DiscoveryV1().EndpointSlices(c.NS).Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Port: &port}},
		// The API server rejects loopback addresses in EndpointSlices.
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.1"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: c.NS, Name: p.Name, UID: p.UID}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	a := testbed.NewNode(t).StartAgent(t, c.SourceArgs()...).WaitReady()
	WaitRoutes(a, "on", "0")
	a.WaitProviderIn(c.NS, "shop.v1.Web", "nobody")
	routes := c.Dynamic(t).Resource(schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: "grpcroutes"}).Namespace(c.NS)
	if _, err := routes.Create(t.Context(), grpcRoute(c.NS, "r"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	a.WaitProviderIn(c.NS, "shop.v1.Web", "web-1-a, 0 conflicting")
	WaitRoutes(a, "on", "1")
	if st := a.Status(); st.Source.Error != "" {
		t.Errorf("status %+v", st)
	}
}
