package ui

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestEdgeDoesNotConfuseARejectionWithTheServersStatus(t *testing.T) {
	const status = callstats.StatusUnavailable
	for _, r := range callstats.Rejections {
		for frequent, latest := range map[callstats.ReasonCode]callstats.ReasonCode{r.Reason: "", "": r.Reason} {
			outcomes := []callstats.Outcome{{Status: status, ReasonCode: frequent, Minute: 9}, {Status: status, ReasonCode: latest, Minute: 1}}
			got := edges(&snapshot{
				reports: []callstats.Report{{Rows: []callstats.Row{{Outcomes: outcomes}}}},
				failed:  []callstats.Call{{Status: status, ReasonCode: frequent}, {Status: status, ReasonCode: latest}},
			})[0]
			if len(got.Failures) != 2 || got.Last.Reason != outcomes[0].Why().String() {
				t.Errorf("got %+v led by %q, want two failures led by %q", got.Failures, got.Last.Reason, frequent)
			}
		}
	}
}

func TestDeletedWorkloadLeavesTheMapOnceIdle(t *testing.T) {
	idle, active := []callstats.Outcome{{Total: 1}}, []callstats.Outcome{{Total: 1, Minute: 1}}
	for name, test := range map[string]struct {
		row   callstats.Row
		edges int
	}{
		"idle":           {callstats.Row{Outcomes: idle}, 1},
		"deleted caller": {callstats.Row{Outcomes: idle, CallerGone: true}, 0},
		"deleted callee": {callstats.Row{Outcomes: idle, CalleeGone: true}, 0},
		"still called":   {callstats.Row{Outcomes: active, CalleeGone: true}, 1},
	} {
		if got := edges(&snapshot{reports: []callstats.Report{{Rows: []callstats.Row{test.row}}}}); len(got) != test.edges {
			t.Errorf("%s: got %d edges, want %d", name, len(got), test.edges)
		}
	}
}
