package kube_test

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The store is the only writer of pods into the directory. A File or Cluster source normally calls it.
func ExampleStore() {
	dir := nodecache.New(nodecache.Options{})
	store := kube.NewStore(dir, nil)
	store.Upsert(kube.Convert(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop",
			Name:      "cart",
			UID:       "pod-uid",
			Annotations: map[string]string{
				kube.ServicesAnnotation:   "50051=shop.v1.Cart",
				kube.NumRetriesAnnotation: "3",
			},
		},
		Status: corev1.PodStatus{
			Phase:      corev1.PodRunning,
			PodIP:      "10.0.0.1",
			PodIPs:     []corev1.PodIP{{IP: "10.0.0.1"}},
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
		},
	}))
	for _, owner := range dir.Owners() {
		fmt.Println(owner.Name, owner.Services(), owner.Policy)
	}
	// Output: Pod/cart [shop.v1.Cart] num-retries=3
}
