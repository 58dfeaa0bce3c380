package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// Fingerpost returns the path of the fingerpost binary, which it builds unless [tools.FingerpostEnv] is set.
func Fingerpost(t testing.TB) string {
	t.Helper()
	if path := os.Getenv(tools.FingerpostEnv); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "fingerpost")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", path, "github.com/fingerpost/fingerpost/cmd/fingerpost")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build cmd/fingerpost: %v\n%s", err, out)
	}
	return path
}
