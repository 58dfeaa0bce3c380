// Package tier divides the tests between make test, the first tier, and make test-all, which adds the second.
//
// Every test starts in the first tier. A test that calls [Second] stops there, and test/runtests runs it in the second
// tier, so no test can drop out of both. A plain go test has no tiers.
package tier

import (
	"os"
	"strings"
	"testing"
)

// Env is the environment variable that is 1 while the first tier runs.
const Env = "TEST_TIER"

// Marker precedes the reason in the output of a test, or of a TestMain, that is deferred to the second tier.
const Marker = "deferred to make test-all: "

// Common reasons for [Second].
const (
	Root = "root"       // including network, mount and user namespaces
	Slow = "slow tests" // about five seconds or more
)

// IsFirst reports whether the first tier is running.
func IsFirst() bool { return os.Getenv(Env) == "1" }

// Second defers a top-level test to the second tier. The reason appears in the summary of make test. The helpers of
// test/harness call Second for whatever the first tier does not provide.
func Second(t testing.TB, reason string) {
	t.Helper()
	if !IsFirst() {
		return
	}
	if parent, _, ok := strings.Cut(t.Name(), "/"); ok {
		t.Fatalf("a subtest cannot be deferred (%s): call tier.Second at the start of %s", reason, parent)
	}
	t.Skip(Marker + reason)
}
