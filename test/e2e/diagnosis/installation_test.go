//go:build integration

package diagnosis_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const agentsNamespace = "fingerpost"

// installation is a cluster with the Helm chart and the namespace shop. Its nodes n1 and n2 have real agents, which
// commands reach by kubectl exec.
type installation struct {
	*harness.APIServer
	t     *testing.T
	nodes map[string]*shop
}

func install(t *testing.T) *installation {
	c := &installation{APIServer: harness.StartAPIServer(t), t: t, nodes: map[string]*shop{}}
	runShell(t, c.APIServer, "kubectl create namespace shop && "+
		"helm install fingerpost ../../../daemonset/chart -n fingerpost --create-namespace --no-hooks --set platform=kind")
	for _, name := range []string{"n1", "n2"} {
		node := newShop(t)
		node.restartAgent("--node-name", name)
		c.nodes[name] = node
		c.ServeExec(t, name, func(_ string, args []string) *exec.Cmd {
			if len(args) == 0 { // a request for logs
				return nil
			}
			cmd := exec.Command(testbed.Program, args[1:]...)
			cmd.Env = append(os.Environ(), "FINGERPOST_ADMIN_SOCKET="+node.AdminSocket)
			return cmd
		})
		c.SetReady(t, c.CreatePod(t, podtest.NewAgent(agentsNamespace, "agent-"+name, name)), true, "127.0.0.1")
	}
	c.waitInjected(newWebPod(injectLabel), true)
	return c
}

func (c *installation) target() target {
	noSocket := filepath.Join(c.t.TempDir(), "none")
	return target{
		flags:      []string{"--kubeconfig", c.Kubeconfig},
		checkFlags: []string{"--ads-socket", noSocket, "--admin-socket", noSocket},
	}
}

func newWebPod(labels map[string]string) *corev1.Pod {
	pod := podtest.New("shop", "web", podtest.OnNode("n1"), podtest.Container("app"))
	pod.Labels = labels
	return pod
}

var injectLabel = map[string]string{injection.Label: injection.Envoy}

// waitInjected waits until admission would, or would not, inject a pod.
func (c *installation) waitInjected(pod *corev1.Pod, want bool) {
	c.t.Helper()
	pod = pod.DeepCopy()
	pod.Name = "probe"
	rig.Eventually(c.t, testbed.Timeout, func() error {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		admitted, err := c.Client.CoreV1().Pods(pod.Namespace).Create(c.t.Context(), pod, dryRun)
		if err == nil && injection.Injected(admitted) != want {
			return fmt.Errorf("the pod is injected: %t", !want)
		}
		return err
	})
}

// recreate replaces a pod, as a restart of its workload does.
func (c *installation) recreate(pod *corev1.Pod) {
	c.waitInjected(pod, true)
	stored, err := c.Client.CoreV1().Pods(pod.Namespace).Get(c.t.Context(), pod.Name, metav1.GetOptions{})
	must(c.t, err)
	c.Remove(c.t, stored)
	c.CreatePod(c.t, pod)
}

func crashingAgent(t *testing.T) *scene {
	c := install(t)
	var pod *corev1.Pod
	return &scene{
		target: c.target(),
		cause: func() {
			pod = c.CreatePod(c.t, podtest.NewAgent(agentsNamespace, "agent-new", "n1"))
			c.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) {
				state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
				s.ContainerStatuses = []corev1.ContainerStatus{{Name: "agent", State: state}}
			})
		},
		says:   []string{"agent-new", "CrashLoopBackOff"},
		remedy: func() { c.Remove(t, pod) },
	}
}

func stoppedAgent(t *testing.T) *scene {
	c := install(t)
	node := c.nodes["n2"]
	return &scene{
		target: c.target(),
		cause:  node.agent.Kill,
		says:   []string{"n2"},
		spares: []string{"n1"},
		remedy: func() { node.restartAgent("--node-name", "n2") },
	}
}

// The pod starts while admission is unavailable, as when the webhook times out.
func podThatAdmissionMissed(t *testing.T) *scene {
	c := install(t)
	pod := newWebPod(injectLabel)
	return &scene{
		target: c.target(),
		cause: func() {
			const kinds = "mutatingadmissionpolicybindings,validatingadmissionpolicybindings"
			saved := filepath.Join(t.TempDir(), "bindings.yaml")
			runShell(t, c.APIServer, fmt.Sprintf("kubectl get %s -o yaml >%s && kubectl delete -f %[2]s", kinds, saved))
			c.waitInjected(pod, false)
			c.CreatePod(t, pod)
			runShell(t, c.APIServer, "kubectl create -f "+saved)
		},
		says:   []string{"namespace shop", "pod/web"},
		remedy: func() { c.recreate(pod) },
	}
}

func podOlderThanItsNamespaceLabel(t *testing.T) *scene {
	c := install(t)
	pod := newWebPod(nil)
	c.CreatePod(t, pod)
	optedOut := newWebPod(map[string]string{injection.Label: injection.Never})
	optedOut.Name = "legacy"
	c.CreatePod(t, optedOut)
	return &scene{
		target: c.target(),
		cause:  func() { runShell(t, c.APIServer, "kubectl label namespace shop "+injection.Label+"="+injection.Envoy) },
		says:   []string{"namespace shop", "pod/web"},
		spares: []string{"legacy"},
		remedy: func() { c.recreate(pod) },
	}
}
