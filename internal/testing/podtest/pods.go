package podtest

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ServingPod returns a Ready pod without an owner, with gRPC port 50051.
func ServingPod(name, uid, ip string) *corev1.Pod {
	pod := New("prod", name, UID(uid), Container("app", 50051), Ready(ip))
	pod.TypeMeta = metav1.TypeMeta{} // as decoded from protobuf
	pod.CreationTimestamp = metav1.Unix(1.7e9, 0)
	pod.Status.Conditions = append(pod.Status.Conditions,
		corev1.PodCondition{Type: corev1.ContainersReady, Status: corev1.ConditionTrue})
	return pod
}

// MarkNodeNotReady updates a pod's status as the node controller does when the pod's node becomes NotReady.
func MarkNodeNotReady(pod *corev1.Pod) {
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == corev1.PodReady {
			c.Status, c.LastTransitionTime = corev1.ConditionFalse, metav1.Now()
		}
	}
}

// TypicalPod returns pod i of a cluster with ten pods per Deployment. It is as large as a real pod from an API server.
func TypicalPod(i int) *corev1.Pod {
	pod := ServingPod(fmt.Sprintf("checkout-%08d-%05d", i/10, i), fmt.Sprintf("3b241101-0000-4000-8000-%012d", i), fmt.Sprintf("10.%d.%d.%d", i>>16, i>>8&255, i&255))
	Label("app", "checkout")(pod)
	Revision(fmt.Sprintf("checkout-%08d-5d9f8c7b6d", i/10), fmt.Sprintf("9d1f6c1e-0000-4000-8000-%012d", i/10))(pod)
	pod.Spec.NodeName = fmt.Sprintf("node-%d", i%1500)
	for j := range 30 {
		pod.Spec.Containers[0].Env = append(pod.Spec.Containers[0].Env, corev1.EnvVar{Name: fmt.Sprintf("VARIABLE_%d", j), Value: "a value of an ordinary length"})
	}
	for j := range 3 {
		pod.ManagedFields = append(pod.ManagedFields, metav1.ManagedFieldsEntry{
			Manager: "kubelet", Operation: "Update", FieldsType: "FieldsV1",
			FieldsV1: metav1.NewFieldsV1("{" + strings.Repeat(`"f:x":{},`, 100+j) + `"f:y":{}}`),
		})
	}
	return pod
}

// NewAgent returns an agent's pod on a node, modified by the options in order.
func NewAgent(namespace, name, node string, options ...Option) *corev1.Pod {
	return New(namespace, name, append([]Option{Agent, OnNode(node), Container("agent")}, options...)...)
}
