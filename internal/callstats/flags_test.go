package callstats_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestDeniedRetryKeepsTheReasonOfTheFailure(t *testing.T) {
	for flags, want := range map[string]callstats.ReasonCode{
		"UO":    callstats.ReasonCircuitBreaker,
		"UO,DI": callstats.ReasonCircuitBreaker,
		"UF,UO": callstats.ReasonConnectionFailed,
		"UO,UR": callstats.ReasonServerReset,
	} {
		if got := callstats.ReasonOf(flags); got != want {
			t.Errorf("ReasonOf(%q) = %q, want %q", flags, got, want)
		}
	}
}
