package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// faultStart is the time for which the pods are healthy at first.
	faultStart = 4 * time.Second
	// settleTime is the time from the start of the fault until calls count.
	settleTime = 5 * time.Second
	// A stable p99 needs this many calls. The time covers several pauses of each pod.
	stableCalls, stableTime = 4000, 20 * time.Second
	// shortLength is the time for which calls count with -short.
	shortLength = 8 * time.Second
	// listShare is the share of calls to List. The others call Get.
	listShare = 0.2
)

// trial is one run of a scenario, for all its ways at the same time.
type trial struct {
	scenario *scenario
	number   int // the seed of the arrival times
	// Calls count between these times since the first call.
	counted, end time.Duration

	figures figuresByWay
	err     error
}

func newTrial(s *scenario, number int, short bool) *trial {
	length := cmp.Or(s.length, max(stableTime, seconds(stableCalls/s.rate)))
	if short {
		length = shortLength
	}
	counted := faultStart + cmp.Or(s.healsAfter, settleTime)
	return &trial{scenario: s, number: number, counted: counted, end: counted + length}
}

// weight returns the trial's part of totalRate. Many sidecars take the whole machine.
func (t *trial) weight() int64 {
	if t.scenario.sidecars+t.scenario.simulated > 1 {
		return totalRate
	}
	return min(int64(t.scenario.rate)*int64(len(t.scenario.ways)), totalRate)
}

func (t *trial) run(ctx context.Context, r *runner) (figuresByWay, error) {
	s := t.scenario
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var setups []*setup
	for _, w := range s.ways {
		u, err := startSetup(ctx, fail, r, w, s)
		if err != nil {
			return nil, err
		}
		defer u.stop()
		if err := u.openStreams(ctx); err != nil {
			return nil, err
		}
		setups = append(setups, u)
	}

	return t.measure(ctx, r, setups)
}

// measure runs the load and the fault, and returns the figures of each setup.
func (t *trial) measure(ctx context.Context, r *runner, setups []*setup) (figuresByWay, error) {
	var (
		s       = t.scenario
		began   = time.Now()
		calls   []outcomes
		used    []usage
		demoted map[figure]float64
	)
	tasks, taskCtx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return t.injectFault(taskCtx, began, setups) })
	tasks.Go(func() (err error) {
		calls, err = t.generateLoad(taskCtx, began, setups)
		return err
	})
	tasks.Go(func() (err error) {
		used, err = usageBetween(taskCtx, setups, began.Add(t.counted), began.Add(t.end))
		return err
	})
	if slices.ContainsFunc(s.checks, func(c check) bool { return c.figure == detection }) {
		tasks.Go(func() (err error) {
			demoted, err = setups[0].watchDemotions(taskCtx, began.Add(faultStart), began.Add(t.end))
			return err
		})
	}
	if err := tasks.Wait(); err != nil {
		return nil, err
	}

	all := figuresByWay{}
	for i, u := range setups {
		figures := callFigures(calls[i], u.pods, began.Add(t.counted))
		maps.Copy(figures, used[i].figures(t.end-t.counted, len(calls[i].latencies)))
		if i == 0 {
			maps.Copy(figures, demoted)
		}
		for _, agent := range u.agents {
			n, err := agent.demotions(ctx)
			if err != nil {
				return nil, err
			}
			figures[demotions] += n
		}
		all[u.way.name] = figures
		r.progress("balance/%s, run %d, %s: %s", s.name, t.number+1, u.way.name, s.describe(figures))
	}
	return all, nil
}

func (s *scenario) describe(figures map[figure]float64) string {
	var parts []string
	for _, c := range s.allChecks() {
		if value, measured := figures[c.figure]; measured {
			parts = append(parts, fmt.Sprintf("%s %.2f", c.figure.name, value))
		}
	}
	return strings.Join(parts, ", ")
}

// injectFault starts the fault in all setups, and ends it if the scenario specifies that.
func (t *trial) injectFault(ctx context.Context, began time.Time, setups []*setup) error {
	s := t.scenario
	if err := sleep(ctx, time.Until(began.Add(faultStart))); err != nil {
		return err
	}
	for _, u := range setups {
		u.setFault(s.fault)
		if s.streams == 0 {
			continue
		}
		if err := u.addPod(); err != nil {
			return err
		}
		if err := u.publish(); err != nil {
			return err
		}
	}
	if s.healsAfter == 0 {
		return nil
	}
	err := sleep(ctx, s.healsAfter)
	for _, u := range setups {
		u.setFault(nil)
	}
	return err
}

// outcomes holds the calls of a setup that count.
type outcomes struct {
	latencies []time.Duration
	failed    int
}

// generateLoad makes the same calls in each setup. Arrivals are a Poisson process and do not wait for responses.
// Latency counts from the time at which a call was due.
func (t *trial) generateLoad(ctx context.Context, began time.Time, setups []*setup) ([]outcomes, error) {
	var (
		calls sync.WaitGroup
		mu    sync.Mutex // protects all
		all   = make([]outcomes, len(setups))
	)
	defer calls.Wait()
	random := rand.New(rand.NewPCG(uint64(t.number), 0))
	for next := time.Duration(0); next < t.end; next += seconds(random.ExpFloat64() / t.scenario.rate) {
		due, counts, method, caller := began.Add(next), next >= t.counted, getMethod, random.Int()
		if random.Float64() < listShare {
			method = listMethod
		}
		if err := sleep(ctx, time.Until(due)); err != nil {
			return nil, err
		}
		for _, i := range random.Perm(len(setups)) { // so that no way is always first
			callers := setups[i].callers
			calls.Go(func() {
				err := invoke(ctx, callers[caller%len(callers)], method)
				latency := time.Since(due)
				if !counts {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				all[i].latencies = append(all[i].latencies, latency)
				if err != nil {
					all[i].failed++
				}
			})
		}
	}
	return all, nil
}
