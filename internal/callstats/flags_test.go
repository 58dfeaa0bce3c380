package callstats_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestDeniedRetryKeepsTheReasonOfTheFailure(t *testing.T) {
	for flags, want := range map[string]string{
		"UO":    "too many calls or connections at a time",
		"UO,DI": "too many calls or connections at a time",
		"UF,UO": "connection failed",
		"UO,UR": "the server reset the call",
	} {
		if got := callstats.ReasonOf(flags); got != want {
			t.Errorf("ReasonOf(%q) = %q, want %q", flags, got, want)
		}
	}
}
