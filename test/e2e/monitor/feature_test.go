//go:build integration

package monitor_test

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestAlertFiresWhileTheKernelRejectsAProgram(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	n.Network = nil // the agent shares the network of Prometheus
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	args := n.AgentArgs("--source", n.Write().Source(), "--http-address", address,
		"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)
	a := n.StartAgentCommand(t, exec.Command(testbed.ProgramWithInvalidBPF(t, "redirect"), args...)).WaitReady()
	p := startPrometheus(t, fmt.Sprintf("- {job_name: fingerpost, static_configs: [{targets: [%q]}]}\n", address))
	const alert = `ALERTS{alertname="FingerpostFeatureFailed",alertstate="firing"`
	p.waitData(alert + `,feature="redirect"}`)
	p.waitNoData(alert + `,feature!="redirect"}`)

	a.Stop()
	n.StartAgentCommand(t, exec.Command(testbed.Program, args...)).WaitReady()
	p.waitData(`fingerpost_feature_failed{feature="redirect"} == 0`)
	p.waitNoData(alert + "}")
}
