package preflight

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestPodsThatNeverReachAnAgentAreReported(t *testing.T) {
	target := []string{"-target=xds:///cart:80"}
	for name, test := range map[string]struct {
		node      string
		container corev1.Container
		want      []string
	}{
		"healthy":          {node: "n1", container: corev1.Container{Args: []string{"-target=cart:80"}}},
		"excluded node":    {node: "n2", want: []string{"agent-unreachable"}},
		"target in a flag": {container: corev1.Container{Args: target}, want: []string{"target-unknown"}},
		"target in a variable": {
			container: corev1.Container{Env: []corev1.EnvVar{{Name: "CART", Value: "xds:///cart:80"}}},
			want:      []string{"target-unknown"},
		},
		"proxyless": {
			container: corev1.Container{Args: target, Env: []corev1.EnvVar{{Name: "GRPC_XDS_BOOTSTRAP_CONFIG"}}},
		},
		"system property":   {container: corev1.Container{Args: append(target, "-Dio.grpc.xds.bootstrap=/b.json")}},
		"unknown variables": {container: corev1.Container{Args: target, EnvFrom: []corev1.EnvFromSource{{}}}},
	} {
		c := cluster{nodes: nodes{excluded: []string{"n2"}}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: test.node, Containers: []corev1.Container{test.container}}}
		var got []string
		for _, p := range c.diagnoseInjected(pod) {
			got = append(got, p.Code)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
