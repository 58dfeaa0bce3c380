package rig

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// RequireEnv names an environment variable. If it is 1, a missing tool fails the test instead of skipping it.
const RequireEnv = "FINGERPOST_REQUIRE_TOOLS"

// Tool returns the path of a tool. It skips the test under -short. If the tool is missing it skips the test, or
// fails it if [RequireEnv] is 1.
func Tool(t testing.TB, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skipf("-short: skipping a test that starts %s", name)
	}
	if tool, _ := tools.Find(name); tool.Group != tools.Test && os.Getenv("TEST_FIRST_TIER") == "true" {
		t.Fatalf("make test does not install %s: add the build tag integration to this test", name)
	}
	if allowed := os.Getenv("TEST_GATE_TOOLS"); allowed != "" && !slices.Contains(strings.Fields(allowed), name) {
		t.Fatalf("make test-gate does not install %s: add it to test/runtests/gate-tools.txt", name)
	}
	path, err := tools.Path(name)
	if err == nil {
		_, err = os.Stat(path)
	}
	if err == nil {
		return path
	}
	Missing(t, name+" is missing (go run ./tools/bring "+name+" installs it)", err)
	return ""
}

// Program returns the path of a system binary. It skips or fails the test as [Tool] does.
func Program(t testing.TB, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skipf("-short: skipping a test that starts %s", name)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+" is missing", err)
	}
	return path
}

// Missing skips a test whose prerequisite is missing, or fails it if [RequireEnv] is 1.
func Missing(t testing.TB, what string, err error) {
	t.Helper()
	if os.Getenv(RequireEnv) == "1" {
		t.Fatalf("%s: %v", what, err)
	}
	t.Skipf("%s: %v", what, err)
}
