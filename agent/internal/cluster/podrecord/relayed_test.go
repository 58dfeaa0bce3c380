package podrecord_test

import (
	"bytes"
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// During an upgrade, agents of v0.7.0 read template keys from this release's relays, and infer from them which tunnels a
// sidecar and its agent support. v0.7.0 wrote testdata/pods-9 for these pods.
func TestPodsAreEncodedAsTheLatestReleaseDoes(t *testing.T) {
	withSidecar := func(name, ip string, ports ...corev1.ContainerPort) *corev1.Pod {
		pod := podtest.ServingPod(name, "u-"+name, ip)
		pod.Spec.InitContainers = []corev1.Container{{
			Args:          []string{"--config-yaml", `{"fingerpost.dev/shape":"6"}`},
			RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
			Ports:         ports,
		}}
		return pod
	}
	agent := podtest.ServingPod("agent", "u-agent", "192.0.2.3")
	podtest.Agent(agent)
	podtest.Annotation("fingerpost.dev/bootstrap-version", "6")(agent)
	var got []byte
	for _, pod := range []*corev1.Pod{
		withSidecar("plain", "192.0.2.1"),
		withSidecar("mtls", "192.0.2.2",
			corev1.ContainerPort{Name: mtls.PortName, ContainerPort: mtls.Port},
			corev1.ContainerPort{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort}),
		agent,
	} {
		got = append(got, podrecord.Encode([]*podrecord.Pod{podrecord.Convert(pod)})...)
	}
	want, err := os.ReadFile("testdata/pods-9")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
