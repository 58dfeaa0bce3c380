package testbed

import (
	"fmt"
	"os/exec"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/test/harness"
)

// Expose creates a Service and its EndpointSlice, and returns the ClusterIP. Target ports equal the Service's ports,
// and endpoints keep the readiness that the pods have now. In place of kube-proxy, a DNAT rule on the node sends the
// connections that are not redirected to the first pod.
func (n *TLSNode) Expose(name string, spec corev1.ServiceSpec, pods ...*TLSPod) string {
	t := n.T
	t.Helper()
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	for _, p := range spec.Ports {
		port := discoveryv1.EndpointPort{Name: &p.Name, Port: &p.Port, AppProtocol: p.AppProtocol}
		slice.Ports = append(slice.Ports, port)
	}
	for _, p := range pods {
		serving := p.Pod.Status.Conditions[0].Status == corev1.ConditionTrue
		ready := serving || spec.PublishNotReadyAddresses
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{p.IP},
			Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: n.API.NS, Name: p.Pod.Name, UID: p.Pod.UID},
		})
	}
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec}
	service, err := n.API.Client.CoreV1().Services(n.API.NS).Create(t.Context(), service, metav1.CreateOptions{})
	if err == nil {
		_, err = n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS).Create(t.Context(), slice, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if ip := service.Spec.ClusterIP; ip != corev1.ClusterIPNone {
		n.translate(ip, pods[0].IP)
	}
	n.sync()
	return service.Spec.ClusterIP
}

// translate adds a DNAT rule to the node's network namespace until the test ends.
func (n *TLSNode) translate(from, to string) {
	t := n.T
	t.Helper()
	RequireOwnNetwork(t)
	iptables := harness.Program(t, "iptables")
	rule := func(action string) error {
		cmd := exec.Command(iptables, "-w", "-t", "nat", action, "PREROUTING", "-d", from, "-j", "DNAT", "--to", to)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", cmd, err, out)
		}
		return nil
	}
	if err := rule("-A"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := rule("-D"); err != nil {
			t.Error(err)
		}
	})
}
