//go:build integration

package collect_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestProxyOfTheEnvironmentIsNotUsed(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), behindProxy+"=1")
	cmd.SysProcAttr = rig.OwnNetwork()
	out, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState == nil {
		t.Skipf("no network namespace can be made here: %v", err)
	}
	if text := strings.TrimSpace(string(out)); err != nil || text != "" {
		t.Errorf("%v: %s", err, text)
	}
}
