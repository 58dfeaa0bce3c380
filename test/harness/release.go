package harness

import (
	"errors"
	"testing"

	"github.com/fingerpost/fingerpost/internal/tier"
	"github.com/fingerpost/fingerpost/tools"
)

// The commits of the releases v0.1.0 and v0.2.0.
const (
	FirstRelease  = tools.FirstRelease
	SecondRelease = tools.SecondRelease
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
	path, err := tools.Release(t.Context(), commit)
	if errors.Is(err, tools.ErrNotInHistory) {
		t.Log("not tested:", err)
	} else if err != nil {
		t.Fatal(err)
	}
	return path
}
