//go:build kind

package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// The sidecars have no capabilities, a read-only file system and the runtime's seccomp profile, and use xDS over TLS.
func TestModuleWorksInARestrictedNamespace(t *testing.T) {
	startOver(t)
	installChart(t, "--set", "controller.enabled=true")
	labelShop(t, "pod-security.kubernetes.io/enforce=restricted")
	manifest := edit(t, read(t, "generation.yaml"),
		"      containers:\n",
		"      securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}\n      containers:\n",
		"          imagePullPolicy: Never\n",
		"          imagePullPolicy: Never\n          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}\n")
	for i, mode := range []string{mtls.Disabled, mtls.Strict} {
		mustApply(t, edit(t, manifest, "MODE", mode, "GENERATION", "new"))
		waitPods(t, callers, (i+1)*len(workers(t)))
	}
	waitAllCallEachOther(t)
	if out, _ := hostProgram(t, "check", "-o", "json"); strings.Contains(out, diagnosis.ModuleMissing.Code) {
		t.Errorf("a sidecar lacks the module:\n%s", out)
	}

	w := watch(t, callers)
	for _, node := range workers(t) {
		onNode(t, node, "crictl ps --quiet --name '^server$' | xargs crictl stop --timeout 0")
	}
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, shop, callers) {
			if restarts(&p) == 0 || !isReady(&p) {
				return fmt.Errorf("the server of %s has not started again", p.Name)
			}
		}
		return nil
	})
	cut := 0
	for _, p := range pods(t, shop, callers) {
		lines, err := logs(t, shop, p.Name, "client", w.start)
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range lines {
			if l.Kind != traffic.KindStream {
				continue
			}
			cut++
			if l.Code != codes.Unavailable.String() {
				t.Errorf("a stream of %s ended with %s: %s", p.Name, l.Code, l.Message)
			}
		}
	}
	if want := len(pods(t, shop, callers)); cut < want {
		t.Errorf("%d streams were cut, want at least %d", cut, want)
	}
}
