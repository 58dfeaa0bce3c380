package harness

import (
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// The commits of the releases v0.1.0 and v0.2.0.
const (
	FirstRelease  = tools.FirstRelease
	SecondRelease = tools.SecondRelease
)

// Release returns the path of a fingerpost binary built from a commit of this repository. The binary is built once and
// kept in the tools cache. The test is skipped under -short, and fails if the clone lacks the commit.
func Release(t testing.TB, commit string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: skipping a test that builds a release")
	}
	path, err := tools.Release(t.Context(), commit)
	if err != nil {
		t.Fatal(err)
	}
	return path
}
