//go:build integration

package daemonset_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/tools"
)

func TestUpgradeStopsIfAgentsMayRejectAClient(t *testing.T) {
	t.Parallel()
	k := newHookKubelet(t, startCluster(t, "1.37"))
	k.helm = "helm"
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	k.accepted(t, "install fingerpost "+released+" --create-namespace --set platform=kind,image.tag=released")
	for node, kernel := range map[string]string{"old": "5.10.230-223.885.amzn2.x86_64", "new": "6.8.0-1021-gke"} {
		k.run(t, "kubectl create -f "+k.write(t, "node.yaml",
			"apiVersion: v1\nkind: Node\nmetadata: {name: "+node+"}\nstatus: {nodeInfo: {kernelVersion: "+kernel+"}}"))
		k.createAgentPod(t, node)
		pod := podtest.New("default", "on-"+node, podtest.OnNode(node))
		pod.Spec.HostNetwork = true
		pod.Spec.Volumes = []corev1.Volume{{
			Name:         dependents.Volume,
			VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dependents.SocketDirectory}},
		}}
		k.CreatePod(t, pod)
	}

	const step = "--set-literal agent.env.FINGERPOST_REQUIRE_IDENTITY=false"
	k.refused(t, changeValues+"image.tag=next", "nothing was changed", "may include default/pod/on-old. ", step)
	k.accepted(t, changeValues+"image.tag=next "+step)
}
