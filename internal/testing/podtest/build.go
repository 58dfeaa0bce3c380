// Package podtest builds pods for tests.
package podtest

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Option modifies a pod. A test can write its own.
type Option = func(*corev1.Pod)

// New returns a pod that has only a name, modified by the options in order. A name that ends in "-" is a prefix, which an
// API server completes.
func New(namespace, name string, options ...Option) *corev1.Pod {
	pod := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
	}
	if strings.HasSuffix(name, "-") {
		pod.Name, pod.GenerateName = "", name
	}
	for _, modify := range options {
		modify(pod)
	}
	return pod
}

// UID sets the UID of a pod that no API server stores.
func UID(uid string) Option { return func(p *corev1.Pod) { p.UID = types.UID(uid) } }

// Label sets a label.
func Label(key, value string) Option {
	return func(p *corev1.Pod) { metav1.SetMetaDataLabel(&p.ObjectMeta, key, value) }
}

// Annotation sets an annotation.
func Annotation(key, value string) Option {
	return func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, key, value) }
}

// Agent sets the label of an agent's pod.
func Agent(p *corev1.Pod) { Label("app.kubernetes.io/name", "fingerpost")(p) }

// OwnedBy sets the controller.
func OwnedBy(kind, name, uid string) Option {
	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: kind, Name: name, UID: types.UID(uid), Controller: new(true)}
	if kind == "Job" {
		owner.APIVersion = "batch/v1"
	}
	return func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{owner} }
}

// Revision makes a pod part of a Deployment's ReplicaSet, whose name ends in its template hash.
func Revision(replicaSet, uid string) Option {
	return func(p *corev1.Pod) {
		OwnedBy("ReplicaSet", replicaSet, uid)(p)
		Label("pod-template-hash", replicaSet[strings.LastIndex(replicaSet, "-")+1:])(p)
	}
}

// OnNode schedules a pod.
func OnNode(node string) Option { return func(p *corev1.Pod) { p.Spec.NodeName = node } }

// HostNetwork gives a pod its node's network.
func HostNetwork(p *corev1.Pod) { p.Spec.HostNetwork = true }

// Account sets the service account.
func Account(name string) Option { return func(p *corev1.Pod) { p.Spec.ServiceAccountName = name } }

// Container adds a container with an image of the same name. Its ports are named "grpc".
func Container(name string, grpcPorts ...int32) Option {
	return func(p *corev1.Pod) {
		c := corev1.Container{Name: name, Image: name}
		for _, port := range grpcPorts {
			c.Ports = append(c.Ports, corev1.ContainerPort{Name: "grpc", ContainerPort: port})
		}
		p.Spec.Containers = append(p.Spec.Containers, c)
	}
}

// Running gives a pod an address. It is not ready.
func Running(ip string) Option {
	return func(p *corev1.Pod) {
		p.Status.Phase = corev1.PodRunning
		p.Status.PodIP, p.Status.PodIPs = ip, []corev1.PodIP{{IP: ip}}
	}
}

// Ready gives a pod an address, and makes it ready.
func Ready(ip string) Option {
	return func(p *corev1.Pod) {
		Running(ip)(p)
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	}
}
