package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// Fingerpost returns the path of the fingerpost binary, which it builds unless [tools.FingerpostEnv] is set.
func Fingerpost(t testing.TB) string {
	t.Helper()
	path, err := BuildFingerpost(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// BuildFingerpost is [Fingerpost] outside a test. It builds into dir.
func BuildFingerpost(dir string) (string, error) {
	if path := os.Getenv(tools.FingerpostEnv); path != "" {
		return path, nil
	}
	path := filepath.Join(dir, "fingerpost")
	build := exec.Command("go", "build", "-o", path, "github.com/fingerpost/fingerpost/cmd/fingerpost")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build cmd/fingerpost: %w\n%s", err, out)
	}
	return path, nil
}
