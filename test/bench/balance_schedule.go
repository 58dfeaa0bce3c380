package main

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/sync/semaphore"
)

const (
	// totalRate limits the calls per second of all scenarios that run at the same time. It keeps two cores about half
	// idle, so that the scenarios do not affect each other's latency.
	totalRate = 1000
	// nodeRate is the cost of each further agent and its sidecar, in calls per second.
	nodeRate = 40
)

// weight returns the trial's part of totalRate. Many sidecars take the whole machine.
func (t *trial) weight() int64 {
	s := t.scenario
	if s.sidecars+s.simulated > 1 || s.proxyless.count > 1 {
		return totalRate
	}
	rate := int(s.rate)*len(s.ways) + nodeRate*(s.agents-1)
	if s.proxyless.language == "node" { // grpc-js needs about twice the CPU time
		rate *= 2
	}
	if s.hasVirtual() {
		rate += probeRate
	}
	rate = max(rate, s.pods/3) // each change of weights sends all pods
	return int64(min(rate, totalRate))
}

// runOverlapping starts each trial as soon as the machine has capacity for it.
func runOverlapping(ctx context.Context, r *runner, trials []*trial) {
	var running sync.WaitGroup
	capacity := semaphore.NewWeighted(totalRate)
	for _, t := range trials {
		if t.err = capacity.Acquire(ctx, t.weight()); t.err != nil {
			continue
		}
		running.Go(func() {
			defer capacity.Release(t.weight())
			runBatch(ctx, r, []*trial{t})
		})
	}
	running.Wait()
}

// batches divides trials into groups that fit the machine. The runs of a scenario are in different groups, so that a
// disturbance affects only one of them.
func batches(trials []*trial) (all [][]*trial) {
	for _, t := range trials {
		i := slices.IndexFunc(all, func(batch []*trial) bool {
			weight := t.weight()
			for _, other := range batch {
				if other.scenario == t.scenario {
					return false
				}
				weight += other.weight()
			}
			return weight <= totalRate
		})
		if i < 0 {
			i, all = len(all), append(all, nil)
		}
		all[i] = append(all[i], t)
	}
	return all
}

// runBatch runs trials side by side. No process starts or stops, and no model runs, while any trial makes calls.
func runBatch(ctx context.Context, r *runner, batch []*trial) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	inParallel := func(step func(*trial) error) {
		var running sync.WaitGroup
		for _, t := range batch {
			if t.err == nil {
				running.Go(func() { t.err = step(t) })
			}
		}
		running.Wait()
	}
	for _, t := range batch {
		defer t.stop()
	}
	inParallel(func(t *trial) error { return t.start(ctx, fail, r) })
	inParallel(func(t *trial) error { return t.measure(ctx, r) })
	inParallel(func(t *trial) error { t.replay(); return nil })
}
