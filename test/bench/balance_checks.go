package main

import (
	"cmp"
	"fmt"
	"slices"
)

// figure is a quantity that a trial measures.
type figure struct{ name, unit string }

var (
	p99      = figure{"p99", "ms"}     // of successful calls
	p99All   = figure{"p99-all", "ms"} // including failed calls
	failed   = figure{"failed", "%"}
	attempts = figure{"attempts", "per call"} // counted at the pods
	// meanLatency includes failed calls.
	meanLatency = figure{"mean", "ms"}
	// faultyShare and largestShare are the calls that the first pod and the busiest pod received, relative to the mean.
	faultyShare   = figure{"faulty-share", "x"}
	largestShare  = figure{"largest-share", "x"}
	smallestShare = figure{"smallest-share", "x"}
	// recovery is the time from the end of the fault until the first pod has its full share.
	recovery  = figure{"recovery", "s"}
	demotions = figure{"demotions", "demotions"}
	findings  = figure{"findings", "findings"} // that agents accepted from their peers
	// detection is the time from the start of the fault until all agents have demoted the first pod.
	detection     = figure{"detection", "s"}
	othersDemoted = figure{"others-demoted", "pods"}
	sidecarCPU    = figure{"sidecar-cpu", "us/call"}
	agentCPU      = figure{"agent-cpu", "% of core"}
	// samples is the rate of the calls that the simulated sidecars reported individually.
	samples   = figure{"samples", "per s"}
	crossZone = figure{"cross-zone", "%"}
	// hop is the median latency that was added to the calls of the virtual ways.
	hop         = figure{"hop", "ms"}
	machineBusy = figure{"machine-busy", "%"}
)

// figuresByWay holds the measurements of one trial, by the name of the way.
type figuresByWay map[string]map[figure]float64

// check is one result of a scenario: Fingerpost's value of a figure, and its target.
type check struct {
	figure   figure
	baseline string // the name of a way; empty means the first virtual way, or else least request
	target   string // empty if there is none
	// excess returns by how much a value misses the target, given the baseline's value in the same trial.
	excess func(value, baseline float64) float64
}

func atMost(f figure, limit float64) check {
	return check{
		figure: f,
		target: fmt.Sprintf("at most %g", limit),
		excess: func(value, _ float64) float64 { return value - limit },
	}
}

func atLeast(f figure, limit float64) check {
	return check{
		figure: f,
		target: fmt.Sprintf("at least %g", limit),
		excess: func(value, _ float64) float64 { return limit - value },
	}
}

// relative requires at most factor times the value of the named way, plus an allowance in the figure's unit.
func relative(f figure, factor float64, to string, allowance float64) check {
	c := check{
		figure:   f,
		baseline: to,
		target:   fmt.Sprintf("at most %.3g x %s", factor, to),
		excess:   func(value, baseline float64) float64 { return value - factor*baseline - allowance },
	}
	if allowance > 0 {
		c.target += fmt.Sprintf(" + %g %s", allowance, f.unit)
	}
	return c
}

// result summarizes trials by their medians. The ratio and the target compare only figures of the same trial.
func (c check) result(name string, runs []figuresByWay) result {
	baseline := cmp.Or(c.baseline, leastRequest.name)
	medianOf := func(f func(figuresByWay) float64) float64 {
		values := make([]float64, len(runs))
		for i, run := range runs {
			values[i] = f(run)
		}
		return quantile(values, 0.5)
	}
	valueOf := func(way string) float64 {
		return medianOf(func(run figuresByWay) float64 { return run[way][c.figure] })
	}
	compare := func(f func(value, baseline float64) float64) float64 {
		return medianOf(func(run figuresByWay) float64 {
			return f(run[fingerpost.name][c.figure], run[baseline][c.figure])
		})
	}

	res := result{Name: name, Unit: c.figure.unit, Value: valueOf(fingerpost.name), Others: map[string]float64{}}
	res.Runs = len(runs)
	for way, figures := range runs[0] {
		if _, measured := figures[c.figure]; measured && way != fingerpost.name {
			res.Others[way] = valueOf(way)
		}
	}
	if value, measured := res.Others[baseline]; measured {
		res.Baseline, res.Ratio = value, compare(ratio)
	}
	if c.excess != nil {
		met := compare(c.excess) <= 0
		res.Target, res.Met = c.target, &met
	}
	return res
}

// allChecks returns the scenario's checks, and checks without a target for the figures that every scenario reports.
func (s *scenario) allChecks() []check {
	checks := []check{{figure: p99}, {figure: failed}, {figure: demotions}}
	for _, c := range s.checks {
		if i := slices.IndexFunc(checks, func(other check) bool { return other.figure == c.figure }); i >= 0 {
			checks[i] = c
		} else {
			checks = append(checks, c)
		}
	}
	return checks
}

func balanceResultName(scenario string, f figure) string { return "balance/" + scenario + "/" + f.name }

func (s *scenario) resultNames() []string { return checkNames(s.name, s.allChecks()) }

func checkNames(scenario string, checks []check) (names []string) {
	for _, c := range checks {
		names = append(names, balanceResultName(scenario, c.figure))
	}
	return names
}

func (s *scenario) results(runs []figuresByWay) (results []result) {
	for _, c := range s.allChecks() {
		if s.hasVirtual() {
			c.baseline = cmp.Or(c.baseline, s.virtual[0].name)
		}
		res := c.result(balanceResultName(s.name, c.figure), runs)
		res.inTable = s.hasVirtual()
		results = append(results, res)
	}
	return results
}
