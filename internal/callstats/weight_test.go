package callstats_test

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestWeightsOfAllNodesAreSummarizedInOneLine(t *testing.T) {
	weigh := func(value float64, reason string) callstats.PoolPod {
		return callstats.PoolPod{Weight: callstats.Weight{
			Value:  value,
			Reason: reason,
			Pod:    callstats.Evidence{Calls: 9, Failed: 8, MedianSeconds: 0.03},
			Peers:  callstats.Evidence{Calls: 50, MedianSeconds: 0.01},
		}}
	}
	healthy, remote := weigh(1, callstats.WeightHealthy), weigh(0.004, callstats.WeightOtherZone)
	for want, pods := range map[string][]callstats.PoolPod{
		"100%, healthy": {healthy, healthy},
		"0.4-100%, other-zone (2/3 nodes): callers prefer their own zone":       {healthy, remote, remote},
		"0.4-30%, slow (1/2 nodes): median 30ms against 10ms on the other pods": {remote, weigh(0.3, callstats.WeightSlow)},
		"0-33%, capacity (1/2 nodes): median 30ms against 10ms on the other pods": {
			weigh(0, callstats.WeightStandby), weigh(0.333, callstats.WeightCapacity),
		},
		"1%, rejecting (1/1 nodes): 8 of 9 recent calls were rejected, against 0 of 50 on the other pods": {
			weigh(0.0099, callstats.WeightRejecting),
		},
		"5%, failing (1/1 nodes): reported by at least 2 other nodes": {
			{Weight: callstats.Weight{Value: 0.05, Reason: callstats.WeightFailing, ReportedBy: 2}},
		},
		"3%, slow (1/1 nodes): 4 of 20 recent calls were slow": {{Weight: callstats.Weight{
			Value:  0.03,
			Reason: callstats.WeightSlow,
			Pod:    callstats.Evidence{Calls: 20, Slow: 4, MedianSeconds: 0.014},
			Peers:  callstats.Evidence{Calls: 50, MedianSeconds: 0.01},
		}}},
		"15%, slow (1/1 nodes): recovering": {
			{Weight: callstats.Weight{Value: 0.15, Reason: callstats.WeightSlow, Recovering: true}},
		},
		"50%, future (1/1 nodes)": {weigh(0.5, "future")},
		"":                        {{Callee: callstats.Party{Hidden: true}}},
	} {
		var pools []callstats.Pool
		for i := range pods {
			pools = append(pools, callstats.Pool{Node: fmt.Sprint("n", i), Pods: pods[i : i+1]})
		}
		if got := callstats.SumPods(pools)[0].DescribeWeight(); got != want {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	}
}
