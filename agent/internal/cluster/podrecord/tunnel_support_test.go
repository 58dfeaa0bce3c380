package podrecord_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

func TestOnlyTheSidecarsOwnBootstrapEnablesRawTunnels(t *testing.T) {
	config, err := bootstrap.EnvoyJSON(bootstrap.Options{NodeID: "shop/a", PodUID: "u", Redirect: true})
	if err != nil {
		t.Fatal(err)
	}
	version := func(n int) string { return fmt.Sprintf(`%q:"%d"`, bootstrapversion.MetadataKey, n) }
	latest := []string{"--config-yaml", string(config), "--disable-hot-restart"}
	for name, tc := range map[string]struct {
		args []string
		want bool
	}{
		"injected":    {latest, true},
		"version 4":   {[]string{strings.Replace(string(config), version(bootstrapversion.Latest), version(4), 1)}, false},
		"from a file": {[]string{"-c", "envoy.yaml"}, false},
	} {
		pod := podtest.ServingPod("a", "u", "192.0.2.1")
		pod.Spec.Containers = []corev1.Container{{Args: latest}}
		pod.Spec.InitContainers = []corev1.Container{{
			Args:          tc.args,
			RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
			Ports: []corev1.ContainerPort{
				{Name: mtls.PortName, ContainerPort: mtls.Port},
				{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
			},
		}, {Args: latest}}
		// Checkpoints and relays omit the node's state, which the reader applies again.
		pods, err := podrecord.Decode(podrecord.Encode([]*podrecord.Pod{podrecord.Convert(pod).WithAgent(podrecord.NoTunnels)}))
		if err != nil {
			t.Fatal(err)
		}
		if r := pods[0]; !r.AcceptsTunnels || r.AcceptsRawTunnels != tc.want {
			t.Errorf("%s: accepts tunnels: %t, raw tunnels: %t", name, r.AcceptsTunnels, r.AcceptsRawTunnels)
		}
	}
}
