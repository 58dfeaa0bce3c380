package callstats_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestPodsAreSummedByDestination(t *testing.T) {
	type pods = []callstats.PoolPod
	pod := func(namespace, name string, calls, failures, weight float64) callstats.PoolPod {
		p := callstats.PoolPod{Callee: callstats.Party{Namespace: namespace, Pod: name}, Calls: calls, Failures: failures}
		if weight < 1 {
			p.Demotion = &callstats.Demotion{Weight: weight}
		}
		return p
	}
	cart := func(node, namespace string, seconds float64, all ...callstats.PoolPod) callstats.Pool {
		return callstats.Pool{Node: node, Namespace: namespace, Service: "shop/cart", Port: 80, Seconds: seconds, Pods: all}
	}
	var got []string
	for _, s := range callstats.SumPods([]callstats.Pool{
		cart("n1", "shop", 60, pod("shop", "a", 180, 0, 1), pod("shop", "b", 60, 30, 0.5)),
		cart("n1", "bank", 10, pod("shop", "a", 30, 0, 1), pod("shop", "b", 0, 10, 0.1)),
		cart("n2", "shop", 0, pod("shop", "a", 0, 0, 1), pod("shop", "b", 0, 0, 1), callstats.PoolPod{Address: "192.0.2.1"}),
		{Node: "n1", GRPCService: "x.Y", Seconds: 1, Pods: pods{pod("shop", "a", 1, 0, 1), pod("shop", "b", 1, 0, 1)}},
		{Node: "n1", GRPCService: "x.Y", Seconds: 1, Pods: pods{pod("test", "a", 9, 0, 1)}},
	}) {
		success, _ := s.SuccessRate()
		text := fmt.Sprintf("%s %s: %g/s, share %g, success %g, demoted on %d of %d",
			s.Name(), s.Destination, s.PerSecond, s.Share, success, s.DemotingNodes(), len(s.Nodes))
		for _, d := range s.Demotions {
			text += " " + d.Namespace
		}
		got = append(got, text)
	}
	want := []string{
		"192.0.2.1 shop/cart:80: 0/s, share 0, success 1, demoted on 0 of 1",
		"shop/a shop/cart:80: 6/s, share 0.75, success 1, demoted on 0 of 2",
		"shop/a x.Y: 1/s, share 0.5, success 1, demoted on 0 of 1",
		"shop/b shop/cart:80: 2/s, share 0.25, success 0.25, demoted on 1 of 2 bank shop",
		"shop/b x.Y: 1/s, share 0.5, success 1, demoted on 0 of 1",
		"test/a x.Y: 9/s, share 1, success 1, demoted on 0 of 1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestDemotionIsDescribedWithItsEvidence(t *testing.T) {
	type evidence = callstats.Evidence
	for want, d := range map[string]callstats.Demotion{
		"5 of 6 recent calls were slow, median 104ms against 11ms on the other pods; weight 2% of a healthy pod's": {
			Reason: callstats.DemotedSlow, Weight: 0.02,
			Pod: evidence{Calls: 6, Slow: 5, MedianSeconds: 0.1042}, Peers: evidence{Calls: 50, MedianSeconds: 0.011},
		},
		"5 of 5 recent calls were slow; weight 0.5% of a healthy pod's": {
			Reason: callstats.DemotedSlow, Weight: 0.005, Pod: evidence{Calls: 5, Slow: 5},
		},
		"9 of 10 recent calls failed, against 1 of 90 on the other pods; weight 50% of a healthy pod's and recovering": {
			Reason: callstats.DemotedFailing, Weight: 0.5, Recovering: true,
			Pod: evidence{Calls: 10, Failed: 9}, Peers: evidence{Calls: 90, Failed: 1},
		},
		"5 of 5 recent calls were slow; weight 80% of a healthy pod's during a trial": {
			Reason: callstats.DemotedSlow, Weight: 0.8, OnTrial: true, Pod: evidence{Calls: 5, Slow: 5},
		},
		"future; weight 10% of a healthy pod's": {Reason: "future", Weight: 0.1},
	} {
		synctest.Test(t, func(t *testing.T) {
			d.Since = time.Now().Add(-40 * time.Second)
			if got, want := d.Describe(), want+"; demoted at 1999-12-31T23:59:20Z (40s ago)"; got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		})
	}
}

func TestDemotionsNameCallersOfOtherNamespaces(t *testing.T) {
	for want, callers := range map[string][]string{
		"":                          {"ads", "shop"},
		"namespace ads":             {"ads", "ads"},
		"namespace ads and 1 other": {"bank", "ads"},
		"another namespace":         {""},
	} {
		sum := callstats.PodSum{Callee: callstats.Party{Namespace: "shop", Pod: "cart"}}
		for _, namespace := range callers {
			sum.Demotions = append(sum.Demotions, callstats.PoolDemotion{Namespace: namespace})
		}
		if got := callstats.ForeignDemoters(sum); got != want {
			t.Errorf("callers %q: got %q, want %q", callers, got, want)
		}
	}
}
