package grpcworker

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/test/harness"
)

// sources is relative to the packages in test/e2e.
const sources = "../internal/grpcworker/testdata/"

// Go returns the command of a worker with the main module's grpc-go.
func Go(t *testing.T) []string {
	binary := filepath.Join(t.TempDir(), "worker")
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-tags", "grpcnotrace", "-ldflags", "-s -w",
		"-o", binary, "../../../tools/pins/grpc-go/oldest/main.go")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return []string{binary}
}

// Java returns the command of a worker with a pinned version of grpc-java.
func Java(tool string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		jars := filepath.Join(harness.Tool(t, tool), "*")
		return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-cp", jars, sources + "Worker.java"}
	}
}

// Python is like [Java], for grpcio.
func Python(tool string) func(*testing.T) []string {
	return func(t *testing.T) []string { return []string{harness.Tool(t, tool), sources + "worker.py"} }
}

// Node is like [Java], for grpc-js.
func Node(tool string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		return []string{"NODE_PATH=" + filepath.Join(harness.Tool(t, tool), "node_modules"), "node", sources + "worker.js"}
	}
}
