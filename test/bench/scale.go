package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/tools"
)

// scale measures an agent with redirection, routes and call metrics in large and old clusters, against small and new ones.
// sizing compares a sidecar's usage with the sizing formula. Both need root, and run tests of test/e2e/scale.
var (
	scale  = benchmark{names: namesOfTests("scale/", scaleTests), run: runScale}
	sizing = benchmark{names: namesOfTests("sizing/", sizingTests), run: runSizing}
)

// scaleTest is a test and the figures that it records, each with a control.
type scaleTest struct {
	pattern string
	figures []scaleFigure
}

type scaleFigure struct {
	name, unit string
	atMost     float64 // relative to the control, or noTarget
}

const (
	noTarget        = -1
	maxFormulaError = 0.3
)

var (
	// timedTests run one at a time, because their figures depend on other load.
	timedTests = []scaleTest{
		{"TestClusterSizeCost", []scaleFigure{{"pods", "ms", 2}, {"pods-with-mtls", "ms", 2}}},
		{"TestRoutesCost", []scaleFigure{
			{"routes", "ms", 2}, {"route-change", "ms", 3}, {"route-delay", "ms", 2},
			{"route-memory", "MiB", 1.15}, {"route-clusters", "clusters", 1},
		}},
		{"TestFirstCallCost", []scaleFigure{{"first-routed-call", "ms", 3}}},
		{"TestManyRoutedServicesCost", []scaleFigure{{"later-routed-call", "ms", 2}}},
		{"TestLargeServiceStartupCost", []scaleFigure{{"large-service-startup", "ms", 12}}},
		{"TestDeletedNamespacesCost", []scaleFigure{{"deleted-namespaces", "ms", 1.2}}},
		{"TestRolloutCost", []scaleFigure{{"rollout", "MB", 1.1}}},
	}
	// countingTests run together, because they mostly wait.
	countingTests = []scaleTest{
		{"TestDeletedServicesCost", []scaleFigure{{"deleted-services", "clusters", 0}}},
		{"TestDeletedPodsCost", []scaleFigure{{"deleted-pods", "clusters", 0}}},
		{"TestDeploymentsCost", []scaleFigure{{"unattributed-calls", "calls", 0}, {"metric-series", "series", 1}}},
	}
	scaleTests  = slices.Concat(timedTests, countingTests)
	sizingTests = []scaleTest{
		{"TestCallRateCost", slices.Concat(
			sizingFigures("cpu/plaintext/", "millicores", "50", "200", "1000"),
			sizingFigures("cpu/mtls-client/", "millicores", "50", "200", "1000"),
			sizingFigures("cpu/mtls-server/", "millicores", "50", "200", "1000"))},
		{"TestUpstreamsCost", sizingFigures("memory/", "MiB", "10-pods", "1000-pods", "100-services", "500-routes")},
		{"TestIdleTunnelsCost", sizingFigures("memory/", "MiB", "1000-tunnels", "1000-inbound-grpc-tunnels")},
	}
)

func sizingFigures(prefix, unit string, names ...string) (figures []scaleFigure) {
	for _, name := range names {
		figures = append(figures, scaleFigure{prefix + name, unit, noTarget})
	}
	return figures
}

func namesOfTests(prefix string, tests []scaleTest) (names []string) {
	for _, test := range tests {
		for _, f := range test.figures {
			names = append(names, prefix+f.name)
		}
	}
	return names
}

// runScaleTests runs the selected tests, up to parallel at a time.
func (r *runner) runScaleTests(ctx context.Context, prefix string, tests []scaleTest, parallel int) ([]result, error) {
	results := make([][]result, len(tests))
	var running errgroup.Group
	running.SetLimit(parallel)
	for i, test := range tests {
		if !r.wants(namesOfTests(prefix, tests[i:i+1])...) {
			continue
		}
		running.Go(func() error {
			r.progress("%s: %s", prefix, test.pattern)
			got, err := r.measureInPackage(ctx, "test/e2e/scale", test.pattern, "-timeout=30m", fmt.Sprint("-full-size=", !r.short))
			if err != nil {
				return err
			}
			for _, f := range test.figures {
				res := newResult(prefix+f.name, f.unit, got[f.name], got[f.name+"/control"])
				if slices.Contains(testsWithRelease, test.pattern) {
					res.Release = tools.LatestVersion
				}
				if f.atMost != noTarget && !r.short {
					res.requireAtMost(f.atMost)
				}
				results[i] = append(results[i], res)
			}
			return nil
		})
	}
	err := running.Wait()
	return slices.Concat(results...), err
}

func runScale(ctx context.Context, r *runner) ([]result, error) {
	timed, timedErr := r.runScaleTests(ctx, "scale/", timedTests, 1)
	counted, err := r.runScaleTests(ctx, "scale/", countingTests, len(countingTests))
	return append(timed, counted...), errors.Join(timedErr, err)
}

func runSizing(ctx context.Context, r *runner) ([]result, error) {
	results, err := r.runScaleTests(ctx, "sizing/", sizingTests, 1)
	for i, res := range results {
		results[i].Target = fmt.Sprintf("the formula is within %.0f%%", 100*maxFormulaError)
		results[i].Met = new(math.Abs(res.Baseline-res.Value) <= maxFormulaError*res.Value)
	}
	return results, err
}
