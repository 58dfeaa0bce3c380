//go:build integration

package nodemodel_test

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// service is a Service that every sidecar calls.
type service struct {
	name, clusterIP string
	retried         bool // it selects the pods that have retry-on
}

const serviceNamespace = "shop"

var services = []service{{"plain", "10.96.0.1", false}, {"retried", "10.96.0.2", true}}

func isRetried(p *pod) bool { return p.workload.name == "cart" || p.workload.name == "db" }

func (s service) selects(p *pod) bool {
	return p.namespace == serviceNamespace && isRetried(p) == s.retried && exists(p) && p.reported.IsValid()
}

func (s service) cluster() string {
	return fmt.Sprintf("at/%s.%s:%d/shop.Cart", s.name, serviceNamespace, grpcPort)
}

func clusterNames() (names []string) {
	for _, s := range services {
		names = append(names, s.cluster())
	}
	return names
}

func (s service) metadata() metav1.ObjectMeta {
	labels := map[string]string{discoveryv1.LabelServiceName: s.name}
	return metav1.ObjectMeta{Namespace: serviceNamespace, Name: s.name, UID: types.UID(s.name), Labels: labels}
}

func (s service) object() *corev1.Service {
	return &corev1.Service{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Service"},
		ObjectMeta: s.metadata(),
		Spec: corev1.ServiceSpec{
			ClusterIP:  s.clusterIP,
			ClusterIPs: []string{s.clusterIP},
			Ports:      []corev1.ServicePort{{Name: "grpc", Port: grpcPort}},
		},
	}
}

// saveEndpoints stands in for the EndpointSlice controller.
func (w *world) saveEndpoints() {
	for _, s := range services {
		slice := &discoveryv1.EndpointSlice{
			TypeMeta:    metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"},
			ObjectMeta:  s.metadata(),
			AddressType: discoveryv1.AddressTypeIPv4,
			Ports:       []discoveryv1.EndpointPort{{Name: new("grpc"), Port: new(int32(grpcPort))}},
		}
		for _, p := range w.podsWhere(s.selects) {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
				Addresses: []string{p.reported.String()},
				TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: p.namespace, Name: p.name, UID: types.UID(p.uid)},
				Conditions: discoveryv1.EndpointConditions{
					Ready: new(!p.terminating), Serving: new(true), Terminating: new(p.terminating),
				},
			})
		}
		w.api.put(slice)
	}
}
