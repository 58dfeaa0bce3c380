//go:build integration

package source_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestBinaryHasNoUnreachableFunctions(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), rig.Tool(t, "deadcode"), "-tags=grpcnotrace", "./cmd/fingerpost")
	cmd.Dir = "../.."
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	if len(out) > 0 {
		t.Errorf("delete these functions, or move them to the tests or generators that use them:\n%s", out)
	}
}
