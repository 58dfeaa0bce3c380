// Package rig runs Envoy and other processes for tests, creates network namespaces, and waits for conditions. Unlike
// test/harness, it does not import the Kubernetes clientset, which takes minutes to compile.
package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// Main is a testing.M that also stops what the tests of a process share.
type Main struct{ M *testing.M }

// Run runs the tests and returns their exit code.
func (m Main) Run() int {
	code := m.M.Run()
	shared.mu.Lock()
	defer shared.mu.Unlock()
	for _, stop := range shared.stops {
		stop()
	}
	return code
}

var shared struct {
	mu    sync.Mutex
	stops []func()
}

// AfterTests registers a function that [Main.Run] calls after the last test.
func AfterTests(stop func()) {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.stops = append(shared.stops, stop)
}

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
