//go:build integration

package plugin_test

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// A misconfigured agent exits at startup while its predecessor on the same node keeps running, so every node responds.
func TestStatusNamesAgentsThatDoNotStart(t *testing.T) {
	p := newPlugin(t, harness.SharedAPIServer(t).Namespace(t))
	p.check(t, 0, []string{p.nodes[0]}, "status", "-o", "wide", "--check")
	crash := func(name, node string) {
		pod := p.CreatePod(t, podtest.NewAgent(p.agentsNamespace, name, node))
		t.Cleanup(func() { p.Remove(t, pod) })
		p.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) {
			s.Phase = corev1.PodRunning
			s.ContainerStatuses = []corev1.ContainerStatus{{
				Name: "agent", RestartCount: 3, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
				LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 2, Message: "starts\nfingerpost: --locality \"zoen\"\n"}},
			}}
		})
	}
	crash("agent-new", p.nodes[1])
	says := "pod agent-new on node " + p.nodes[1] + " failed to start: container agent is in CrashLoopBackOff, exited with code 2. Last log line: fingerpost: --locality \"zoen\"\n"
	p.check(t, 0, []string{says, p.nodes[0]}, "status", "-o", "wide")
	p.check(t, 1, []string{says, "1 pod failed to start"}, "status", "-o", "wide", "--check")
	p.check(t, 0, []string{p.nodes[0]}, "status", "-o", "wide", p.nodes[0], "--check")
	p.check(t, 1, []string{"UNHEALTHY: ", "\nNext: ", "! start-failed ", "pod agent-new"}, "status", "--check")

	// A node with no other agent also gets a row.
	lonely := p.NS + "-lonely"
	p.ServeExec(t, lonely, func(string, []string) *exec.Cmd { return nil })
	crash("agent-lonely", lonely)
	p.check(t, 0, []string{lonely + " ", " the agent is", "the agent's container is not running; see kubectl -n " + p.agentsNamespace + " logs agent-lonely"}, "status", "-o", "wide")
	p.check(t, 0, []string{"no: container agent is in CrashLoopBackOff"}, "status", "-o", "wide", lonely)

	t.Run("every view names a node whose agent has no image", p.testMissingImage)
}

func (p *plugin) testMissingImage(t *testing.T) {
	node := p.NS + "-typo"
	pod := p.CreatePod(t, podtest.NewAgent(p.agentsNamespace, "agent-typo", node))
	t.Cleanup(func() { p.Remove(t, pod) })
	p.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) {
		waiting := &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}
		s.ContainerStatuses = []corev1.ContainerStatus{{Name: "agent", State: corev1.ContainerState{Waiting: waiting}}}
	})
	p.CreatePod(t, podtest.New(p.NS, "stranded", podtest.OnNode(node)))
	cause := "node " + node + " has no ready agent: pod agent-typo is not running: "
	p.check(t, 0, []string{cause, "ImagePullBackOff"}, "top")
	rig.Eventually(t, testbed.Timeout, func() error {
		if out, errs, _ := p.run("explain", "call", "-o", "wide", "--from", "stranded", "shop.v1.Cart/Get"); !strings.Contains(out, cause) {
			return errors.New(out + errs)
		}
		return nil
	})
	ui := testbed.StartUI(t, nil, "--agents-namespace", p.agentsNamespace, "--kubeconfig", p.kubeconfig("admin"))
	var page struct{ Notes []string }
	if err := ui.Get(t, "calls", &page); err != nil || !strings.Contains(strings.Join(page.Notes, "\n"), cause) {
		t.Errorf("the page shows %q, %v; want %q", page.Notes, err, cause)
	}
}
