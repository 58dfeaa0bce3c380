package main

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

const (
	jvmPods = 4
	// The rates are in calls per second. Four cold JVMs would saturate two cores at the higher rate.
	joinRate, rolloutRate = 80, 40
	jvmDeadline           = 10 * time.Second // so that a cold pod is slow, but does not fail
	// A pod counts as cold for its first coldCalls calls, and as warm after warmCalls.
	coldCalls, warmCalls = 100, 1200
	// jvmSettleTime is the time with calls before the pods change.
	jvmSettleTime = 5 * time.Second
	// A new pod's share is measured in joinPeriods equal parts of joinTime. The last part counts.
	joinTime, joinPeriods = 2 * time.Minute, 6
	rolloutStep           = 15 * time.Second
)

var (
	newShare = figure{"new-share", "x"} // relative to an even share
	// coldSlowdown is the mean CPU time of a cold pod's calls, relative to the same pod when it is warm.
	coldSlowdown = figure{"cold-slowdown", "x"}

	joinChecks    = []check{atLeast(newShare, 0.5), atLeast(coldSlowdown, 3)}
	rolloutChecks = []check{relative(p99All, 1, roundRobin.name, 0), atMost(failed, 0), atMost(machineBusy, busyLimit)}
)

const jvmJoin, jvmRollout = "jvm/join", "jvm/rollout"

// jvm measures how real JVMs warm up behind a sidecar. Like [balance], it requires root. Its phases run one after
// another, because the compilers of one phase would take CPU time from the pods of another.
var jvm = benchmark{names: slices.Concat(checkNames(jvmJoin, joinChecks), checkNames(jvmRollout, rolloutChecks)), run: runJVM}

func runJVM(ctx context.Context, r *runner) (results []result, err error) {
	if err := r.buildAgent(ctx); err != nil {
		return nil, err
	}
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // see runBalance
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	j := &jvmSetup{servers: map[*cartPod]jvmServer{}, served: map[string][]servedCall{}}
	s := &scenario{name: "jvm", rate: joinRate, agents: 1, sidecars: 1}
	if _, err := startSetup(ctx, fail, r, way{fingerpost.name, j.start}, s); err != nil {
		return nil, err
	}
	defer j.stop()
	for _, phase := range []struct {
		name   string
		checks []check
		run    func(context.Context) (figuresByWay, error)
	}{
		{jvmJoin, joinChecks, j.join},
		{jvmRollout, rolloutChecks, j.rollouts},
	} {
		if !r.wants(checkNames(phase.name, phase.checks)...) {
			continue
		}
		figures, err := phase.run(ctx)
		if err != nil {
			return results, fmt.Errorf("%s: %w", phase.name, err)
		}
		for _, c := range phase.checks {
			results = append(results, c.result(balanceResultName(phase.name, c.figure), []figuresByWay{figures}))
		}
	}
	return results, nil
}

// start starts the old pods, the agent and the sidecar. It leaves room for a new pod if the join is selected.
func (j *jvmSetup) start(ctx context.Context, u *setup) (err error) {
	j.setup = u
	if err := j.compile(ctx); err != nil {
		return err
	}
	if u.onlyNetwork, err = u.addNetwork(); err != nil {
		return err
	}
	old := jvmPods
	if u.r.wants(checkNames(jvmJoin, joinChecks)...) {
		old--
	}
	if u.pods, err = j.startPods(ctx, old, 0); err != nil {
		return err
	}
	if err := startFingerpost(ctx, u); err != nil {
		return err
	}
	u.callers[0] = jvmConn{u.callers[0], j}
	return nil
}

// join adds a pod to the warm pods.
func (j *jvmSetup) join(ctx context.Context) (figuresByWay, error) {
	length := j.shortened(joinTime)
	if _, err := j.addPods(ctx, 1, 0, length); err != nil {
		return nil, err
	}
	added := j.pods[len(j.pods)-1]
	var shares, totals [joinPeriods]float64
	for _, p := range j.pods {
		for _, c := range j.callsOf(p) {
			if age := c.at.Sub(added.created); age >= 0 && age < length {
				period := age * joinPeriods / length
				if totals[period]++; p == added {
					shares[period] += jvmPods
				}
			}
		}
	}
	for i := range shares {
		shares[i] /= max(totals[i], 1)
	}
	calls := j.callsOf(j.pods[0])
	cold, warm := meanCPU(calls[:coldCalls]), meanCPU(calls[len(calls)-coldCalls:])
	j.r.progress("balance/%s: the new pod's shares were %.2f; CPU time per call: first %v, cold %v, warm %v",
		jvmJoin, shares, calls[0].cpu, cold, warm)
	return figuresByWay{fingerpost.name: {newShare: shares[joinPeriods-1], coldSlowdown: float64(cold) / float64(warm)}}, nil
}

func meanCPU(calls []servedCall) time.Duration {
	var total time.Duration
	for _, c := range calls {
		total += c.cpu
	}
	return total / time.Duration(len(calls))
}

// rollouts replaces all pods with the default load balancer, and then again with round robin.
func (j *jvmSetup) rollouts(ctx context.Context) (_ figuresByWay, err error) {
	j.scenario.rate = rolloutRate
	figures := figuresByWay{}
	for i, name := range []string{fingerpost.name, roundRobin.name} {
		if name == roundRobin.name {
			j.annotations = map[string]string{annotations.LoadBalancer: "round-robin"}
			if err := j.publish(); err != nil {
				return nil, err
			}
		}
		old := slices.Clone(j.pods)
		if figures[name], err = j.addPods(ctx, jvmPods, 1+i, j.shortened(rolloutStep)); err != nil {
			return nil, err
		}
		for _, p := range old {
			j.servers[p].stop()
		}
		var calls []int
		for _, p := range j.pods {
			calls = append(calls, len(j.callsOf(p)))
		}
		j.r.progress("balance/%s, %s: %s; the new pods served %d calls",
			jvmRollout, name, describeFigures(rolloutChecks, figures[name]), calls)
	}
	return figures, nil
}

func (j *jvmSetup) shortened(d time.Duration) time.Duration {
	if j.r.short {
		return d / 10
	}
	return d
}

// addPods warms up the current pods, and then measures the calls while n cold pods join, one per step. Beyond jvmPods,
// each replaces the oldest pod. The JVMs start in advance, because in a cluster they would not share the others' CPUs.
func (j *jvmSetup) addPods(ctx context.Context, n, revision int, step time.Duration) (map[figure]float64, error) {
	if err := j.warmUp(ctx); err != nil {
		return nil, err
	}
	pods, err := j.startPods(ctx, n, revision)
	if err != nil {
		return nil, err
	}
	t := &trial{scenario: j.scenario, counted: jvmSettleTime, end: jvmSettleTime + time.Duration(n)*step}
	calls := j.scenario.planCalls(0, t.end)
	for i := range calls {
		calls[i].deadline = jvmDeadline
	}
	var (
		began    = time.Now()
		outcomes [][]outcome
		busy     float64
	)
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() (err error) {
		outcomes, err = makeCalls(ctx, began, calls, j.setup)
		return err
	})
	tasks.Go(func() (err error) {
		busy, err = busyBetween(ctx, began.Add(t.counted), began.Add(t.end))
		return err
	})
	tasks.Go(func() error {
		for i, p := range pods {
			if err := sleep(ctx, time.Until(began.Add(t.counted+time.Duration(i)*step))); err != nil {
				return err
			}
			p.created, j.pods = time.Now(), append(j.pods[len(j.pods)+1-jvmPods:], p)
			if err := j.publish(); err != nil {
				return err
			}
		}
		return nil
	})
	if err := tasks.Wait(); err != nil {
		return nil, err
	}
	figures := outcomeFigures(t.counting(outcomes[0]))
	figures[machineBusy] = busy
	return figures, nil
}
