package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
)

// balance compares Fingerpost's load balancing with other algorithms while pods are slow or failing. It requires root,
// because every algorithm runs in its own network namespaces.
var balance = benchmark{names: balanceNames(), run: runBalance}

func balanceNames() (names []string) {
	for _, s := range scenarios() {
		names = append(names, s.resultNames()...)
	}
	return names
}

func runBalance(ctx context.Context, r *runner) ([]result, error) {
	if r.runs < 1 {
		return nil, fmt.Errorf("invalid -runs %d: must be at least 1", r.runs)
	}
	if err := r.buildAgent(ctx); err != nil {
		return nil, err
	}
	// The callers and the pods share this process, so its garbage collections add to the latency.
	defer debug.SetGCPercent(debug.SetGCPercent(800))

	selected := slices.DeleteFunc(scenarios(), func(s *scenario) bool { return !r.wants(s.resultNames()...) })
	if r.realTime {
		for _, s := range selected {
			s.addRealTimeWays()
		}
	}
	trials := planTrials(r, selected)
	// A process that starts would disturb Fingerpost's measurements of the pods more than those of a virtual way.
	var batched, overlapping []*trial
	for _, t := range trials {
		if t.scenario.hasVirtual() || t.scenario.proxyless.count > 0 {
			batched = append(batched, t)
		} else {
			overlapping = append(overlapping, t)
		}
	}
	for _, batch := range batches(batched) {
		runBatch(ctx, r, batch)
	}
	runOverlapping(ctx, r, overlapping)

	var results []result
	var failed []error
	for _, s := range selected {
		if runs, err := runsOf(s, trials); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", s.name, err))
		} else {
			results = append(results, s.results(runs)...)
		}
	}
	fmt.Print(faultTable(results, r.realTime))
	return results, errors.Join(failed...)
}

// planTrials returns the trials in the order in which they start. Long trials start first, so that the others run
// beside them, and trials that need the whole machine start last.
func planTrials(r *runner, selected []*scenario) (trials []*trial) {
	for _, s := range selected {
		runs := cmp.Or(s.runs, r.runs)
		if r.short {
			runs = 1
		}
		for number := range runs {
			trials = append(trials, newTrial(s, number, r.short))
		}
	}
	slices.SortStableFunc(trials, func(a, b *trial) int {
		return cmp.Or(
			cmp.Compare(a.weight()/totalRate, b.weight()/totalRate),
			cmp.Compare(b.end, a.end),
			cmp.Compare(a.number, b.number), // a disturbance then affects only one run of a scenario
		)
	})
	return trials
}

// runsOf returns the figures of each trial of a scenario.
func runsOf(s *scenario, trials []*trial) (runs []figuresByWay, err error) {
	for _, t := range trials {
		if t.scenario != s {
			continue
		}
		if t.err != nil {
			return nil, t.err
		}
		runs = append(runs, t.figures)
	}
	return runs, nil
}
