// Package releasetest gives tests the source files of a release.
package releasetest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Source returns a temporary copy of a directory of this repository as of a commit. An empty dir selects the root.
// The test is skipped under -short, and fails if the clone lacks the commit.
func Source(t testing.TB, commit, dir string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: skipping a test that needs the git history")
	}
	if err := exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Fatalf("release %.7s is not in the history of this clone (git fetch --unshallow fetches it): %v", commit, err)
	}
	run := func(name string, args ...string) string {
		t.Helper()
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("extract release %.7s: %s: %v\n%s", commit, name, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	archive, source := filepath.Join(t.TempDir(), "source.tar"), t.TempDir()
	run("git", "-C", run("git", "rev-parse", "--show-toplevel"), "archive", "--output", archive, commit+":"+dir)
	run("tar", "-C", source, "-xf", archive)
	return source
}
