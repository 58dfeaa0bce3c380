package main

import (
	"context"
	"strings"

	"github.com/fingerpost/fingerpost/tools"
)

// These benchmarks compare redirected sidecars with the latest release. They need root; see TestReleaseCost in
// test/e2e/costs.
var (
	releaseCalls   = benchmark{names: []string{"release/call/cpu", "release/call/failing-cpu"}, run: runReleaseCalls}
	releaseStrict  = benchmark{names: []string{"release/strict-call/cpu"}, run: runReleaseStrict}
	releaseIdle    = benchmark{names: []string{"release/idle/cpu", "release/idle/memory"}, run: runReleaseIdle}
	releaseStreams = benchmark{names: []string{"release/stream/download", "release/stream/upload"}, run: runReleaseStreams}
)

func runReleaseCalls(ctx context.Context, r *runner) (results []result, err error) {
	figures, err := r.measureRelease(ctx, "TestReleaseCost", "12", "35")
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"cpu", "failing-cpu"} {
		cpu := compareWithRelease("release/call/", figure{name, "us"}, figures)
		cpu.requireAtMost(1.1)
		results = append(results, cpu)
	}
	return results, nil
}

func runReleaseStrict(ctx context.Context, r *runner) ([]result, error) {
	figures, err := r.measureRelease(ctx, "TestReleaseCost", "8", "35", "-cost-strict")
	if err != nil {
		return nil, err
	}
	cpu := compareWithRelease("release/strict-call/", figure{"cpu", "us"}, figures)
	cpu.requireAtMost(1.15)
	return []result{cpu}, nil
}

func runReleaseIdle(ctx context.Context, r *runner) ([]result, error) {
	// Each measurement covers one of the sidecar's reports of its counters.
	figures, err := r.measureRelease(ctx, "TestReleaseCost", "3", "3", "-cost-idle", "-idle-time", "5s")
	if err != nil {
		return nil, err
	}
	cpu := compareWithRelease("release/idle/", figure{"cpu", "millicores"}, figures)
	cpu.requireAtMost(1.1)
	const maxGrowthMiB = 3
	memory := compareWithRelease("release/idle/", figure{"memory", "MiB"}, figures)
	memory.requireAtMost(1 + maxGrowthMiB/figures["release/memory"])
	return []result{cpu, memory}, nil
}

func runReleaseStreams(ctx context.Context, r *runner) (results []result, err error) {
	figures, err := r.measureRelease(ctx, "TestReleaseCost", "6", "21", "-cost-streams")
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"download", "upload"} {
		rate := compareWithRelease("release/stream/", figure{name, "MB/s"}, figures)
		rate.Ratio = 1 / rate.Ratio // higher is better
		results = append(results, rate)
	}
	return results, nil
}

func (r *runner) measureRelease(ctx context.Context, test, pairs, rounds string, flags ...string) (map[string]float64, error) {
	if r.short {
		pairs, rounds = "2", "3"
	}
	r.progress("release: %s rounds with %s pairs of sidecars", rounds, pairs)
	return r.measureInTest(ctx, test, append(flags, "-cost-sidecars", pairs, "-cost-rounds", rounds)...)
}

// compareWithRelease derives the value from the change within pairs, which a drift of the machine does not affect.
func compareWithRelease(prefix string, f figure, figures map[string]float64) result {
	baseline, change := figures["release/"+f.name], figures["change/"+f.name]
	r := newReleaseResult(prefix+f.name, f.unit, baseline*(1+change/100), baseline)
	r.Others = map[string]float64{"change in %": change, "standard error": figures["error/"+f.name]}
	return r
}

// newReleaseResult returns a result whose baseline is the latest release.
func newReleaseResult(name, unit string, value, baseline float64) result {
	r := newResult(name, unit, value, baseline)
	r.Release = tools.LatestVersion
	return r
}

// releaseTunnel compares tunnels with the latest release. It needs root; see TestReleaseTunnelCost in test/e2e/costs.
var releaseTunnel = benchmark{names: namesOf(compareReleaseTunnels(nil)), run: runReleaseTunnel}

// compareReleaseTunnels converts TestReleaseTunnelCost's measurements to results.
func compareReleaseTunnels(figures map[string]float64) (results []result) {
	for _, f := range []figure{
		{"tcp-p50", "us"}, {"tcp-p99", "us"}, {"tcp-upload", "MB/s"}, {"tcp-download", "MB/s"}, {"tcp-cpu", "ms"},
		{"grpc-p50", "us"}, {"grpc-p99", "us"}, {"grpc-upload", "MB/s"}, {"grpc-download", "MB/s"},
		{"connect-p50", "us"}, {"connect-cpu", "us"},
	} {
		r := compareWithRelease("release/tunnel/", f, figures)
		switch {
		case strings.HasPrefix(f.name, "connect-"): // it has no target
		case f.unit == "MB/s":
			r.Ratio = 1 / r.Ratio // higher is better
			r.requireAtLeast(1 - maxOverhead)
		default:
			r.requireAtMost(1 + maxOverhead)
		}
		results = append(results, r)
	}
	return results
}

func runReleaseTunnel(ctx context.Context, r *runner) ([]result, error) {
	figures, err := r.measureRelease(ctx, "TestReleaseTunnelCost", "6", "17")
	if err != nil {
		return nil, err
	}
	return compareReleaseTunnels(figures), nil
}
