package traffic

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestFailingDestinationWithoutPodRowsIsNamed(t *testing.T) {
	row := func(workload, status string) callstats.Row {
		return callstats.Row{
			Callee:   callstats.Party{Namespace: "shop", Workload: workload},
			Outcomes: []callstats.Outcome{{Status: status, Total: 5, Minute: 5}},
		}
	}
	rows := []callstats.Row{row("Deployment/one", "INTERNAL"), row("Deployment/two", "INTERNAL"), row("Deployment/fine", "OK")}
	var listed callstats.PodSum
	listed.Callee = rows[1].Callee
	got := describeFailingWithoutPods([]callstats.Report{{Rows: rows}}, []callstats.PodSum{listed})
	want := []string{"shop/Deployment/one is failing but has no per-pod metrics: 0% success, 5 INTERNAL"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
