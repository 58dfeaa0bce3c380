package podrecord

import (
	"os"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// samplePods returns the records that v0.3.0 encoded as testdata/pods-8.
func samplePods() []*Pod {
	tunneled := podtest.ServingPod("db", "u-db", "192.0.2.1")
	tunneled.Annotations = map[string]string{annotations.ExcludePorts: "9090"}
	tunneled.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{
		{ContainerPort: 5432},
		{Name: mtls.PortName, ContainerPort: mtls.Port},
		{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
	}}}
	old, agent := podtest.ServingPod("old", "u-old", "192.0.2.2"), podtest.ServingPod("agent", "u-agent", "192.0.2.3")
	old.Labels = map[string]string{nameLabel: agentName}
	agent.Labels = old.Labels
	return []*Pod{savedRecord(1), Convert(tunneled), Convert(old), Convert(agent)}
}

func TestPodsOfFormat8AreDecodedWhole(t *testing.T) {
	data, err := os.ReadFile("testdata/pods-8")
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(data)
	isSame := func(a, b *Pod) bool {
		// The keys differ in the codes for tunnels.
		decoded := *a.template
		decoded.key = b.template.key
		return a.Equal(&b.Pod) && a.location == b.location && reflect.DeepEqual(&decoded, b.template)
	}
	if want := samplePods(); !slices.EqualFunc(got, want, isSame) {
		t.Errorf("decoded %v, want %v: %v", got, want, err)
	}
}
