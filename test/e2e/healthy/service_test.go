//go:build integration

package healthy_test

import (
	"os/exec"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// service is a Service that selects all pods of a workload, with its EndpointSlice.
type service struct {
	workload *workload
	name     string

	clusterIP string
	hasSlice  bool
	natTarget string // where kube-proxy sends the ClusterIP
}

func (l *workload) newService(name string) *service {
	v := &service{workload: l, name: name}
	l.w.T.Cleanup(func() { v.setNAT("") })
	return v
}

func (v *service) create() {
	l := v.workload
	w := l.w
	created, err := w.API.Client.CoreV1().Services(w.API.NS).Create(w.T.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: v.name},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": l.name},
			Ports:    []corev1.ServicePort{{Name: l.portName(), Port: servicePort, TargetPort: intstr.FromInt32(targetPort)}},
		},
	}, metav1.CreateOptions{})
	must(w.T, err)
	v.clusterIP = created.Spec.ClusterIP
	v.syncKubeProxy()
}

func (v *service) delete() {
	w := v.workload.w
	must(w.T, w.API.Client.CoreV1().Services(w.API.NS).Delete(w.T.Context(), v.name, metav1.DeleteOptions{}))
}

// writeSlice acts as the EndpointSlice controller.
func (v *service) writeSlice() {
	l := v.workload
	w := l.w
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: v.name, Labels: map[string]string{discoveryv1.LabelServiceName: v.name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(l.portName()), Port: new(int32(targetPort))}},
	}
	for _, s := range l.listed() {
		target := &corev1.ObjectReference{Kind: "Pod", Namespace: w.API.NS, Name: s.name}
		if s.object != nil {
			target.UID = s.object.UID
		}
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{s.ip},
			Conditions: l.endpoints[s],
			NodeName:   new("n1"),
			TargetRef:  target,
		})
	}
	api := w.API.Client.DiscoveryV1().EndpointSlices(w.API.NS)
	var err error
	if v.hasSlice {
		_, err = api.Update(w.T.Context(), slice, metav1.UpdateOptions{})
	} else {
		_, err = api.Create(w.T.Context(), slice, metav1.CreateOptions{})
	}
	must(w.T, err)
	v.hasSlice = true
	v.syncKubeProxy()
}

func (v *service) deleteSlice() {
	w := v.workload.w
	must(w.T, w.API.Client.DiscoveryV1().EndpointSlices(w.API.NS).Delete(w.T.Context(), v.name, metav1.DeleteOptions{}))
}

// syncKubeProxy sends the connections that are not redirected to a ready endpoint.
func (v *service) syncKubeProxy() {
	if v.clusterIP == "" {
		return
	}
	target := ""
	for _, s := range v.workload.listed() {
		if *v.workload.endpoints[s].Ready {
			target = s.address()
		}
	}
	v.setNAT(target)
}

// setNAT replaces the Service's DNAT rule. An empty target only removes the rule.
func (v *service) setNAT(target string) {
	t := v.workload.w.T
	if target == v.natTarget {
		return
	}
	testbed.RequireOwnNetwork(t)
	change := func(action, to string) {
		cmd := exec.Command(harness.Program(t, "iptables"),
			"-w", "-t", "nat", action, "PREROUTING", "-p", "tcp", "-d", v.clusterIP, "-j", "DNAT", "--to", to)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", cmd, err, out)
		}
	}
	if target != "" {
		change("-I", target)
	}
	if v.natTarget != "" {
		change("-D", v.natTarget)
	}
	v.natTarget = target
}
