//go:build kind

package e2e_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestSidecarPriority(t *testing.T) {
	const label = "app=busy"
	install(t)
	t.Cleanup(func() {
		_, _ = run(cleanup(t), "", "kubectl", "-n", shop, "delete", "deployment/busy", "--ignore-not-found")
	})
	mustApply(t, edit(t, read(t, "caller.yaml"), "NAME", "busy", "SERVICES", "shop.v1.Cart@"+cartHost+":50051",
		"TIMEOUT", callTimeout.String(), "cpu: 10m", "cpu: 300m"))
	waitPods(t, label, 1)
	pod := func() *corev1.Pod { return &pods(t, shop, label)[0] }
	node := pod().Spec.NodeName

	// waitWeights waits until the sidecar's weight is raised, or below the application's.
	waitWeights := func(after string, isRaised bool) {
		t.Helper()
		eventually(t, waitTimeout, func() error {
			p := pod()
			sidecar, err := cpuWeight(t, node, p.Status.InitContainerStatuses[0])
			if err != nil {
				return err
			}
			app, err := cpuWeight(t, node, p.Status.ContainerStatuses[0])
			if err != nil {
				return err
			}
			isRight := sidecar < app
			if isRaised {
				isRight = sidecar == 3*app
			}
			if !isRight {
				return fmt.Errorf("after %s, the sidecar has the weight %d and the application %d", after, sidecar, app)
			}
			t.Logf("after %s: sidecar %d, application %d", after, sidecar, app)
			return nil
		})
	}
	restartSidecar := func() {
		id := containerID(pod().Status.InitContainerStatuses[0])
		docker(t, "exec", node, "crictl", "--timeout=1m", "stop", "--timeout=1", id)
	}
	waitWeights("the start", true)
	docker(t, "exec", node, "systemctl", "daemon-reload")
	waitWeights("a reload of systemd", true)
	restartSidecar()
	waitWeights("a restart of the sidecar", true)
	kubectl(t, "-n", shop, "patch", "pod", pod().Name, "--subresource=resize", "-p",
		`{"spec": {"containers": [{"name": "client", "resources": {"requests": {"cpu": "200m"}}}]}}`)
	eventually(t, waitTimeout, func() error {
		if request := pod().Status.ContainerStatuses[0].Resources.Requests.Cpu(); request.MilliValue() != 200 {
			return fmt.Errorf("the application still requests %v", request)
		}
		return nil
	})
	waitWeights("a resize", true)

	// The control: without the agent's help, the same reload resets the weight.
	installed.isDone = false
	installChart(t, "--set", "sidecarPriority.enabled=false")
	waitWeights("the agents were replaced", true)
	docker(t, "exec", node, "systemctl", "daemon-reload")
	waitWeights("a reload without priority", false)
	waitCalling(t, label)
	const writableMounts = `grep -E ' /host/sys/fs/cgroup[^ ]* rw' /proc/$(pgrep -of '^/fingerpost agent')/mountinfo; [ $? = 1 ]`
	if out, err := run(t.Context(), "", "docker", "exec", node, "sh", "-c", writableMounts); err != nil {
		t.Errorf("the agent can still write to the host's cgroups: %v\n%s", err, out)
	}
}

func containerID(c corev1.ContainerStatus) string {
	return strings.TrimPrefix(c.ContainerID, "containerd://")
}

// cpuWeight returns the weight of a running container, with either cgroup version.
func cpuWeight(t *testing.T, node string, c corev1.ContainerStatus) (int, error) {
	scope := "*" + containerID(c) + ".scope/"
	out, err := run(t.Context(), "", "docker", "exec", node, "find", "/sys/fs/cgroup", "-ignore_readdir_race",
		"(", "-path", scope+"cpu.weight", "-o", "-path", scope+"cpu.shares", ")", "-exec", "cat", "{}", ";", "-quit")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(out))
}
