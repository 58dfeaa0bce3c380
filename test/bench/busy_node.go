package main

import (
	"context"
	"time"
)

// withheldLimit is the percentage of CPU time that a hypervisor may withhold. Some stop saturated cores for 100 ms at a
// time, which then determines the p99 of every setup.
const withheldLimit = 1

// busyNode compares sidecars with and without priority while their applications keep all cores busy. It needs root; see
// TestBusyNode in test/e2e/costs.
var busyNode = benchmark{names: namesOf(comparePriority(nil)), run: runBusyNode}

func comparePriority(figures map[string]float64) (results []result) {
	compare := func(load, name, unit string) result {
		return newResult("busy-node/"+load+"/"+name, unit, figures[load+"/default/"+name], figures[load+"/no-priority/"+name])
	}
	for _, load := range []struct {
		name                              string
		isStarving, hasNeighbor, isInside bool
	}{
		{name: "50"},
		{name: "50-neighbor", hasNeighbor: true},
		{name: "200", isStarving: true},
		{name: "200-neighbor", isStarving: true, hasNeighbor: true},
		{name: "1000", isStarving: true},
		{name: "1000-neighbor", isStarving: true, hasNeighbor: true},
		{name: "200-inside-neighbor", hasNeighbor: true, isInside: true},
	} {
		p50 := compare(load.name, "p50", "ms")
		p99 := compare(load.name, "p99", "ms")
		if load.isStarving {
			p99.requireAtMost(0.2)
		}
		if load.isInside {
			p50.Others = map[string]float64{"no sidecar": figures[load.name+"/no-sidecar/p50"]}
			p99.Others = map[string]float64{"no sidecar": figures[load.name+"/no-sidecar/p99"]}
		}
		failed := compare(load.name, "failed", "%")
		failed.Target, failed.Met = "no failed call", new(failed.Value == 0)
		results = append(results, p50, p99, failed)
		if load.hasNeighbor {
			share := compare(load.name, "neighbor-share", "%")
			share.Target, share.Met = "at most 5 points below the baseline", new(share.Value >= share.Baseline-5)
			results = append(results, share)
		}
	}
	share := compare("flood", "application-share", "%")
	share.Target, share.Met = "at least 20%", new(share.Value >= 20)
	withheld := newResult("busy-node/withheld-cpu", "%", figures["withheld"], 0)
	withheld.Target = "under 1%, or the p99 measures the hypervisor"
	withheld.Met = new(withheld.Value < withheldLimit)
	return append(results, share, withheld)
}

func runBusyNode(ctx context.Context, r *runner) ([]result, error) {
	rounds, each := "4", "4s"
	if r.short {
		rounds, each = "1", "1s"
	}
	r.progress("busy-node: %s rounds of 17 x %s", rounds, each)
	before, err := ticksAt(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	figures, err := r.measureInTest(ctx, "TestBusyNode", "-cost-rounds", rounds, "-busy-time", each)
	if err != nil {
		return nil, err
	}
	after, err := ticksAt(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	figures["withheld"] = after.withheldSince(before)
	return comparePriority(figures), nil
}
