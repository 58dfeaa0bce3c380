package balance

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func (f *fixture) reportPods(namespace, reason string, nodes int, pods ...int) {
	var findings []Finding
	for _, pod := range pods {
		findings = append(findings, Finding{Member: poolMember(pod, 0).ID, Reason: reason, Nodes: nodes})
	}
	f.SetPeerFindings(poolID(namespace), findings)
	time.Sleep(2 * batchTime)
}

func (f *fixture) wantFindings(want ...Finding) {
	f.t.Helper()
	f.locked(func() {
		if got := f.findings["shop"]; !slices.Equal(got, want) {
			f.t.Errorf("shared %v, want %v", got, want)
		}
	})
}

func TestOneBadCallIsAFindingUnlessThatIsCommon(t *testing.T) {
	withFixture(t, 10, func(_ *testing.T, f *fixture) {
		for i := range 4 {
			f.call("shop", 10, 10*time.Second, nil)
			f.wantFindings()
			if f.call("shop", 1, 100*ms, firstFails); float64(i) < maxFalseAlarms {
				f.wantFindings(Finding{Member: "cart-0-0", Reason: callstats.DemotedFailing})
			}
		}
		f.wantFindings()
		f.call("shop", 10, time.Second, firstFails)
		f.wantFindings(Finding{Member: "cart-0-0", Reason: callstats.DemotedFailing})
	})
}

func TestPeerFindingAppliesUntilOwnCallsRefuteIt(t *testing.T) {
	withFixture(t, 6, func(t *testing.T, f *fixture) {
		f.reportPods("shop", callstats.DemotedSlow, 2, 5) // before the first call
		f.call("web", 5, time.Second, nil)
		f.call("shop", 5, upheldTime+2*time.Second, nil)
		f.wantLowered("shop", 5)
		f.wantLowered("web")
		f.wantFindings() // other nodes' findings are not passed on
		if pod := f.pod(5); pod.Weight.ReportedBy != 2 || pod.Weight.Reason != callstats.WeightSlow || pod.Demotion == nil {
			t.Errorf("got %+v, want a slow pod that two nodes report", pod)
		}
		f.call("shop", 6, time.Second, nil)
		f.wantLowered("shop")
	})
}

func TestPeerFindingsAffectAtMostAThird(t *testing.T) {
	withFixture(t, 11, func(_ *testing.T, f *fixture) {
		f.call("shop", 11, time.Second, nil)
		f.reportPods("shop", callstats.DemotedFailing, convincingNodes, 0, 1, 2, 3)
		f.wantLowered("shop", 0, 1, 2)
		f.reportPods("shop", callstats.DemotedFailing, 0)
		f.wantLowered("shop")
		f.reportPods("shop", callstats.DemotedFailing, convincingNodes, 0, 1, 2, 3, 4, 5, 6, 7)
		f.wantLowered("shop")
	})
}

func TestRecentGoodCallOutweighsTwoNodes(t *testing.T) {
	withFixture(t, 6, func(_ *testing.T, f *fixture) {
		f.call("shop", 6, time.Second, nil)
		f.reportPods("shop", callstats.DemotedFailing, 2, 5)
		f.wantLowered("shop")
		f.call("shop", 5, toDuration(contradictionSeconds+1), nil)
		f.wantLowered("shop", 5)
	})
}
