package callstats_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestSuccessRateHasOnlyCallsWithAKnownResult(t *testing.T) {
	outcome := func(status string, reason callstats.ReasonCode) callstats.Outcome {
		return callstats.Outcome{Status: status, ReasonCode: reason, Total: 10, Minute: 10}
	}
	ok, unavailable := outcome("OK", ""), outcome("UNAVAILABLE", "")
	abandoned := outcome("CANCELLED", callstats.ReasonAbandoned)
	hedged := outcome("CANCELLED", callstats.ReasonClientCanceled)
	watched := outcome("CANCELLED", callstats.ReasonStreamCanceled)
	web := outcome("HTTP 200", callstats.ReasonStatusInBody)
	const unknown = -1
	for name, c := range map[string]struct {
		outcomes []callstats.Outcome
		want     float64
	}{
		"hung server with hedges":    {[]callstats.Outcome{abandoned, hedged}, 0},
		"healthy server with hedges": {[]callstats.Outcome{ok, hedged}, 1},
		"half of the calls hang":     {[]callstats.Outcome{ok, abandoned}, 0.5},
		"only watches":               {[]callstats.Outcome{watched}, 1},
		"only early cancellations":   {[]callstats.Outcome{hedged}, unknown},
		"gRPC-Web":                   {[]callstats.Outcome{web}, unknown},
		"gRPC-Web and its failures":  {[]callstats.Outcome{web, unavailable}, unknown},
	} {
		var sum callstats.Sum
		sum.Add(&callstats.Row{Outcomes: c.outcomes})
		got, isKnown := sum.SuccessRate()
		if !isKnown {
			got = unknown
		}
		if got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
