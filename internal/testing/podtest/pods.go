package podtest

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// ServingPod returns a Ready pod without an owner, with gRPC port 50051.
func ServingPod(name, uid, ip string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: name, UID: types.UID(uid), CreationTimestamp: metav1.NewTime(time.Unix(1.7e9, 0))},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Ports: []corev1.ContainerPort{{Name: "grpc", ContainerPort: 50051}}}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}},
			Conditions: []corev1.PodCondition{
				{Type: corev1.PodReady, Status: corev1.ConditionTrue},
				{Type: corev1.ContainersReady, Status: corev1.ConditionTrue},
			},
		},
	}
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
	yes := true
	pod.Labels = map[string]string{"app": "checkout", "pod-template-hash": "5d9f8c7b6d"}
	pod.OwnerReferences = []metav1.OwnerReference{{
		APIVersion: "apps/v1", Kind: "ReplicaSet", Name: fmt.Sprintf("checkout-%08d-5d9f8c7b6d", i/10),
		UID: types.UID(fmt.Sprintf("9d1f6c1e-0000-4000-8000-%012d", i/10)), Controller: &yes,
	}}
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
