//go:build integration

package diagnosis_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func unreachableAPIServer(t *testing.T) *scene {
	s := startShop(t)
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c,
contexts: [{name: c, context: {cluster: k}}], clusters: [{name: k, cluster: {server: "https://%s"}}]}`, address), 0o600))
	return &scene{
		target: localTarget(s.Node, ""),
		cause: func() {
			s.agent.Stop()
			s.agent = s.StartAgent(t, "--source", "kube", "--kubeconfig", kubeconfig).WaitLive()
		},
		says:   []string{address},
		remedy: func() { s.restartAgent() },
	}
}

func invalidSourceFile(t *testing.T) *scene { return startShop(t).invalidateSource() }

func (s *shop) invalidateSource() *scene {
	return &scene{
		target: localTarget(s.Node, ""),
		cause:  func() { s.WriteText("kind: [") },
		says:   []string{"pods.yaml"},
		omits:  []string{"agents are in sync"},
		remedy: s.apply,
	}
}

func sourceWithoutPods(t *testing.T) *scene {
	s := startShop(t)
	return &scene{
		target: localTarget(s.Node, ""),
		cause:  func() { s.WriteText("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}") },
		says:   []string{"pods"},
		remedy: s.apply,
	}
}

// A file in the socket's place keeps the agent from recreating the socket.
func replacedSocket(t *testing.T) *scene {
	s := startShop(t)
	return &scene{
		target: localTarget(s.Node, ""),
		cause: func() {
			must(t, os.WriteFile(s.ADSSocket+".file", nil, 0o600))
			must(t, os.Rename(s.ADSSocket+".file", s.ADSSocket))
		},
		says:   []string{s.ADSSocket},
		remedy: func() { must(t, os.Remove(s.ADSSocket)) },
	}
}

func localityWithoutZone(t *testing.T) *scene {
	s := startShop(t)
	return &scene{
		target: localTarget(s.Node, ""),
		cause:  func() { s.restartAgent("--locality", "zone") },
		says:   []string{`node "n1"`},
		remedy: func() { s.restartAgent("--locality", "even") },
	}
}

func invalidLimit(t *testing.T) *scene {
	s := startShop(t)
	restartWith := func(limit string) {
		s.agent.Stop()
		cmd := exec.Command(testbed.Program, s.agentArgs()...)
		cmd.Env = append(os.Environ(), schedule.EnvTranscode+"="+limit)
		s.agent = s.StartAgentCommand(t, cmd).WaitReady()
	}
	return &scene{
		target: localTarget(s.Node, ""),
		cause:  func() { restartWith("many") },
		says:   []string{schedule.EnvTranscode},
		remedy: func() { restartWith("2") },
	}
}
