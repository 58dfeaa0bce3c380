package inspect

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/mtls/plaintextports"
)

func TestOneCommandOpensThePortsThatAllNodesFound(t *testing.T) {
	open := func(port uint16) mtls.Step {
		step := mtls.Step{Action: mtls.OpenPort, Namespace: "shop", Workload: "DaemonSet/collector"}
		plaintextports.Add(&step, 9090, port)
		return step
	}
	restart := mtls.Step{Action: mtls.RestartClient, Namespace: "shop", Workload: "Deployment/web"}
	steps := mergeSteps([]mtls.Step{open(4318), restart, open(4317), restart})
	const want = `kubectl -n shop patch daemonset/collector --type=merge -p ` +
		`'{"spec":{"template":{"metadata":{"annotations":{"fingerpost.dev/plaintext-ports":"4317,4318,9090"}}}}}'`
	if len(steps) != 2 || steps[0].Action != mtls.RestartClient || steps[1].Command != want {
		t.Errorf("got %+v, want a restart and then %s", steps, want)
	}
}

func TestVerdictOfAnUnreadNodeIsIncomplete(t *testing.T) {
	v := tlsVerdict{Unread: []string{"node n2: the agent did not respond"}}
	v.addRows(nil)
	var out strings.Builder
	if err := v.print(&out, true); err != nil || !strings.HasPrefix(out.String(), "INCOMPLETE") || len(v.Steps) > 0 {
		t.Errorf("got %v and the steps %v:\n%s", err, v.Steps, &out)
	}
}
