//go:build kind

package e2e_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// Three kinds of traffic depend on the defaults of the latest release: calls to an export, plaintext calls to pods with an
// enforced policy, and tunnels that no rule allows.
func TestUpgradeStopsForNewDefaultsAndThenFailsNoCall(t *testing.T) {
	u := installLatestRelease(t, "")
	mustApply(t, read(t, "new-defaults.yaml"))
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "delete", "namespace", "shared") })
	rolledOut(t, "shared", "deployment/solo")
	waitCalling(t, startCaller(t, "importer", 10*time.Second, "shop.v1.Solo"))
	mustApply(t, edit(t, read(t, "caller.yaml"), "NAME", "legacy", "TIMEOUT", "10s", "inject: envoy", `inject: "false"`,
		"SERVICES", "shop.v1.Cart@permissive.shop.svc.cluster.local.:50051"))
	waitCallingDirectly(t, "app=legacy")
	dependents := watch(t, "app in (importer,legacy)")

	var log string
	u.step("refused upgrade", func() {
		out, err := tryHelm(t, "upgrade", "fingerpost", "../chart", "--server-side=false", "--set", u.values+"kind")
		if err == nil {
			t.Fatalf("the upgrade did not stop:\n%s", out)
		}
		log = kubectl(t, "-n", agents, "logs", "fingerpost-upgrade-check", "-c", "new-agent-image")
		t.Log(log)
	})
	flag := regexp.MustCompile("`(--set[^`]*EXPORT_FROM=shared)`").FindStringSubmatch(log)
	patch := regexp.MustCompile("`(kubectl -n shop patch [^`]*)`").FindStringSubmatch(log)
	if flag == nil || patch == nil {
		t.Fatal("the log lacks a step")
	}

	u.step("upgrade with both steps", func() {
		mustRun(t, "sh", "-c", patch[1]+" --context kind-$KIND_NAME")
		applyChart(t, "../chart", append(strings.Fields(flag[1]), "--set", u.values+"kind")...)
		u.waitRolledOut()
	})
	r := dependents.end(t)
	t.Logf("the export's caller and the plaintext caller: %d calls, %d failed, %d streams cut", r.Calls, len(r.Failed), len(r.Cut))
	if r.Calls == 0 || len(r.Failed)+len(r.Cut) > 0 {
		t.Errorf("failed calls: %v\n%s", r.FailedByCaller(), traffic.Summary(append(r.Failed, r.Cut...), r.Start))
	}
}
