//go:build linux

package explain

import (
	"testing"
)

func TestCausesWithTheSameFixAreStatedOnce(t *testing.T) {
	fault := func(cause phrase, fix advice) result { return result{codeUnavailable, "", problem{cause, fix}} }
	port, rule := do("correct the targetPort"), do("add a rule")
	got := joinCauses([]result{
		fault("a refuses", port), fault("denied", rule), fault("b refuses", port), fault("denied", rule), fault("c refuses", port),
	})
	if want := "a refuses (similar at 2 more endpoints); denied"; got.String() != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
