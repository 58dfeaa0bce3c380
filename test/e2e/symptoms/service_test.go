//go:build integration

package symptoms_test

import (
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	otherNamespace = "staging"
	serviceCIDR    = "10.96.0.0/16"
	clusterIP      = "10.96.0.80"
)

// applyService writes the Service. It keeps its ClusterIP if it is recreated.
func (w *world) applyService() {
	ctx := w.T.Context()
	services := w.API.Client.CoreV1().Services(namespace)
	if w.applied.service == nil {
		must(w.T, services.Delete(ctx, "cart", metav1.DeleteOptions{}))
		w.service = nil
		return
	}
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "cart"}, Spec: *w.applied.service}
	service.Spec.ClusterIP = clusterIP
	var err error
	if w.service == nil {
		w.service, err = services.Create(ctx, service, metav1.CreateOptions{})
	} else {
		service.ResourceVersion = w.service.ResourceVersion
		w.service, err = services.Update(ctx, service, metav1.UpdateOptions{})
	}
	must(w.T, err)
}

// resolve acts as DNS for the client's pod. It returns "" for an unknown name.
func (w *world) resolve(c clientConfig) string {
	switch {
	case c.DialsSidecar:
		return "127.0.0.1:" + fmt.Sprint(w.EgressPort)
	case slices.Contains([]string{"cart", "cart.shop", "cart.shop.svc.cluster.local"}, c.Host):
		return fmt.Sprint(clusterIP, ":", c.Port)
	}
	return ""
}

// syncEndpoints acts as the EndpointSlice controller, and then as kube-proxy.
func (w *world) syncEndpoints() {
	ctx := w.T.Context()
	api := w.API.Client.DiscoveryV1().EndpointSlices(namespace)
	if w.service == nil {
		must(w.T, api.Delete(ctx, "cart", metav1.DeleteOptions{}))
		w.syncRules(nil)
		return
	}
	slice := w.newSlice()
	_, err := api.Update(ctx, slice, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		_, err = api.Create(ctx, slice, metav1.CreateOptions{})
	}
	must(w.T, err)
	w.syncRules(slice)
}

func (w *world) newSlice() *discoveryv1.EndpointSlice {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "cart", Labels: map[string]string{discoveryv1.LabelServiceName: "cart"}},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	spec := w.service.Spec
	port := spec.Ports[0]
	for _, s := range w.servers {
		if s.template.app != spec.Selector["app"] {
			continue
		}
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{s.IP},
			Conditions: discoveryv1.EndpointConditions{
				Ready:       new(s.isReady() || spec.PublishNotReadyAddresses),
				Serving:     new(s.isReady()),
				Terminating: new(false),
			},
			NodeName:  new(s.Pod.Spec.NodeName),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: s.Pod.Name, UID: s.Pod.UID},
		})
	}
	hasPort := port.TargetPort.Type == intstr.Int || port.TargetPort.StrVal == w.applied.server.portName
	if len(slice.Endpoints) > 0 && hasPort {
		slice.Ports = []discoveryv1.EndpointPort{{
			Name:        &port.Name,
			Protocol:    &port.Protocol,
			AppProtocol: port.AppProtocol,
			Port:        new(cmp.Or(port.TargetPort.IntVal, targetPort)),
		}}
	}
	return slice
}

// syncRules replaces the node's iptables rules. slice is nil without a Service.
func (w *world) syncRules(slice *discoveryv1.EndpointSlice) {
	rules := []string{"*nat"}
	if slice != nil {
		port := w.service.Spec.Ports[0]
		match := fmt.Sprintf("-A PREROUTING -d %s -p %s --dport %d", clusterIP, strings.ToLower(string(port.Protocol)), port.Port)
		ready := readyAddresses(slice, *w.service.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal)
		for i, address := range ready {
			rules = append(rules,
				fmt.Sprintf("%s -m statistic --mode random --probability %f -j DNAT --to %s", match, 1/float64(len(ready)-i), address))
		}
		rules = append(rules, fmt.Sprintf("%s -j DNAT --to %s:1", match, w.Address)) // a closed port refuses the rest
	}
	rules = append(rules, "COMMIT", "*filter")
	if port := w.applied.blockedPort; port != 0 {
		rules = append(rules, fmt.Sprintf("-A FORWARD -p tcp --dport %d -j DROP", port))
	}
	w.runOnNode(strings.Join(append(rules, "COMMIT\n"), "\n"), "iptables-restore", "-w")
}

func readyAddresses(slice *discoveryv1.EndpointSlice, isLocal bool) (addresses []string) {
	for _, port := range slice.Ports {
		for _, e := range slice.Endpoints {
			if *e.Conditions.Ready && (!isLocal || *e.NodeName == "n1") {
				addresses = append(addresses, fmt.Sprint(e.Addresses[0], ":", *port.Port))
			}
		}
	}
	return addresses
}

// dropUnknownClusterIPs loses the packets that kube-proxy does not translate, as a node's default route does.
func (w *world) dropUnknownClusterIPs() {
	w.runOnNode("", "ip", "route", "add", "blackhole", serviceCIDR)
}

func (w *world) runOnNode(input, program string, args ...string) {
	testbed.RequireOwnNetwork(w.T)
	cmd := exec.Command(harness.Program(w.T, program), args...)
	cmd.Stdin = strings.NewReader(input)
	if output, err := cmd.CombinedOutput(); err != nil {
		w.T.Fatalf("%s: %v: %s\n%s", cmd, err, output, input)
	}
}
