package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/tier"
	"github.com/fingerpost/fingerpost/tools"
)

// The commits of the releases v0.1.0 and v0.2.0.
const (
	FirstRelease  = "cb03df21836f41b5f8e042e185e3ae211e0b11f9"
	SecondRelease = "94d13260b4a5eb752d7c7dca1a6de9c3084e7852"
)

// Release returns the path of a fingerpost program built from a commit of this repository. The program is built
// once and stays in the cache of the tools. The test is skipped under -short. In a shallow clone, which lacks
// the commit, the path is empty and the test's log says so.
func Release(t testing.TB, commit string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: no release is built")
	}
	tier.Second(t, "earlier releases")
	cache, err := tools.Dir()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(cache, "release-"+commit, "fingerpost")
	if _, err := os.Stat(path); err == nil {
		return path
	}
	if out, err := exec.Command("git", "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		t.Logf("not tested: the release %.7s is not in the history of this clone (git fetch --unshallow brings it): %v %s", commit, err, out)
		return ""
	}
	run := func(dir string, command string, args ...string) string {
		t.Helper()
		cmd := exec.Command(command, args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("build of the release %.7s: %s: %v\n%s", commit, cmd, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	// git archive only has the files below its working directory.
	run(run("", "git", "rev-parse", "--show-toplevel"), "git", "archive", "--output", archive, commit)
	run(source, "tar", "-xf", archive)
	// Another test process may build the same release, so the program gets its name in one step.
	built := filepath.Join(source, "fingerpost")
	run(source, "go", "build", "-buildvcs=false", "-o", built, "./cmd/fingerpost")
	beside, err := os.MkdirTemp(filepath.Dir(path), "new-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(beside)
	run("", "cp", built, filepath.Join(beside, "fingerpost"))
	if err := os.Rename(filepath.Join(beside, "fingerpost"), path); err != nil {
		t.Fatal(err)
	}
	return path
}
