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

func TestPodThatLeftItsPoolKeepsItsRow(t *testing.T) {
	pod := func(name string, calls float64) []callstats.PoolPod {
		return []callstats.PoolPod{{Callee: callstats.Party{Namespace: "shop", Pod: name}, Calls: calls}}
	}
	pools := []callstats.Pool{{Node: "n1", Service: "shop/cart", Seconds: 60, Pods: pod("a", 90), Departed: pod("b", 30)}}
	pods := callstats.SumPodsWithDeparted(pools)
	ready, left := newPodRow(&pods[0]), newPodRow(&pods[1])
	if ready.Share != 0.75 || ready.reason == "removed" || left.Share != 0.25 || left.reason != "removed" || left.weight != "" {
		t.Errorf("got %+v and %+v", ready.podFigures, left.podFigures)
	}
}

func TestPodThatServesCallsOnAnyNodeIsNotRemoved(t *testing.T) {
	var pools []callstats.Pool
	for _, absence := range []callstats.Absence{callstats.AbsenceRemoved, callstats.AbsenceUnlisted, callstats.AbsenceRemoved} {
		pod := callstats.PoolPod{Callee: callstats.Party{Namespace: "shop", Pod: "a"}, Calls: 30, Absence: absence}
		pools = append(pools, callstats.Pool{Service: "shop/cart", Seconds: 60, Departed: []callstats.PoolPod{pod}})
	}
	if got := newPodRow(&callstats.SumPodsWithDeparted(pools)[0]).reason; got != "unlisted" {
		t.Errorf("the reason is %q, want unlisted", got)
	}
}

func TestPodWithoutKnownResultsHasNoSuccessRate(t *testing.T) {
	for _, pod := range []callstats.PoolPod{{Calls: 30, Canceled: 30}, {Calls: 30, Unseen: 30}} {
		pods := callstats.SumPods([]callstats.Pool{{Seconds: 60, Pods: []callstats.PoolPod{pod}}})
		if row := newPodRow(&pods[0]); row.SuccessRate != nil || row.CallsPerSecond != 0.5 {
			t.Errorf("%+v has the figures %+v", pod, row.figures)
		}
	}
}

func TestFailingPodWithFullWeightIsNotCalledHealthy(t *testing.T) {
	for failures, want := range map[float64]string{0: "healthy", 1: "healthy", 90: "not-demoted"} {
		pod := callstats.PoolPod{Callee: callstats.Party{Namespace: "shop", Pod: "a"}, Calls: 90, Failures: failures}
		pod.Weight = callstats.Weight{Value: 1, Reason: callstats.WeightHealthy}
		pods := callstats.SumPods([]callstats.Pool{{Node: "n1", Seconds: 60, Pods: []callstats.PoolPod{pod}}})
		if got := newPodRow(&pods[0]).reason; got != want {
			t.Errorf("with %v failures, the reason is %q, want %q", failures, got, want)
		}
	}
}
