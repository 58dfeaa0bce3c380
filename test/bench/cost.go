package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/fingerpost/fingerpost/tools"
)

// cost compares sidecars, with and without mTLS, to minimal Envoys and a direct call. It requires root, a controller
// and a network namespace per pod, which TestCost in test/e2e/costs sets up.
var cost = benchmark{names: namesOf(compareCosts(nil)), run: runCost}

// maxOverhead is the target for a sidecar's cost, relative to a minimal Envoy's.
const maxOverhead = 0.10

// compareCosts converts TestCost's measurements to results.
func compareCosts(figures map[string]float64) (results []result) {
	for _, c := range []struct{ name, way, baseline string }{
		{"tls", "tls", "pair"}, {"tls-to-plaintext", "tls", "plaintext"}, {"plaintext", "plaintext", "minimal"},
		{"low-stream-limit", "limited", "plaintext"},
		{"tls-noise", "pair-again", "pair"}, {"plaintext-noise", "minimal-again", "minimal"},
	} {
		for _, f := range []struct{ name, unit string }{{"/p50", "us"}, {"/p99", "us"}, {"/cpu", "us"}, {"/memory", "MB"}} {
			r := newResult("cost/"+c.name+f.name, f.unit, figures[c.way+f.name], figures[c.baseline+f.name])
			if r.Name == "cost/plaintext/cpu" {
				r.requireAtMost(1 + maxOverhead)
			}
			results = append(results, r)
		}
	}
	for _, name := range []string{"direct/p50", "direct/p99"} {
		results = append(results, result{Name: "cost/" + name, Unit: "us", Value: figures[name]})
	}
	return results
}

func runCost(ctx context.Context, r *runner) ([]result, error) {
	blocks := "6"
	if r.short {
		blocks = "1"
	}
	r.progress("cost: %s blocks of about 25 s", blocks)
	figures, err := r.measureInTest(ctx, "TestCost", "-cost-blocks", blocks, "-cost-rounds", "40")
	if err != nil {
		return nil, err
	}
	return compareCosts(figures), nil
}

// measureInTest runs a test of test/e2e/costs with flags, and returns the figures that it writes.
func (r *runner) measureInTest(ctx context.Context, test string, flags ...string) (map[string]float64, error) {
	return r.measureInPackage(ctx, "test/e2e/costs", test, flags...)
}

// testsWithRelease run the latest release. They have their own network namespace, in which they cannot download its
// modules.
var testsWithRelease = []string{"TestIdleCost", "TestLeaseCost", "TestRolloutCost", "TestReleaseCost", "TestReleaseTunnelCost"}

func (r *runner) measureInPackage(ctx context.Context, dir, test string, flags ...string) (map[string]float64, error) {
	if slices.Contains(testsWithRelease, test) {
		if _, err := tools.Release(ctx, tools.LatestRelease); err != nil {
			return nil, err
		}
	}
	file := filepath.Join(r.dir, test+".json")
	args := []string{
		"test", "-tags", "grpcnotrace,integration", "-count", "1", "-run", "^" + test + "$",
		"github.com/fingerpost/fingerpost/" + dir, "-cost-file", file,
	}
	out, err := exec.CommandContext(ctx, "go", append(args, flags...)...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var figures map[string]float64
	if err := json.Unmarshal(text, &figures); err != nil {
		return nil, err
	}
	if len(figures) == 0 {
		return nil, fmt.Errorf("%s produced no measurements: %s", test, out)
	}
	return figures, nil
}

// idle compares the CPU time of an idle agent with the latest release, without pods and for 100 strict pods. It needs
// root.
var idle = benchmark{names: []string{"idle/no-pods", "idle/100-strict-pods"}, run: runIdle}

func runIdle(ctx context.Context, r *runner) ([]result, error) {
	rounds := "3"
	if r.short {
		rounds = "1"
	}
	r.progress("idle: %s rounds of 80 s", rounds)
	f, err := r.measureInTest(ctx, "TestIdleCost", "-cost-rounds", rounds, "-idle-pods", "100", "-idle-time", "15s")
	if err != nil {
		return nil, err
	}
	return []result{
		newReleaseResult("idle/no-pods", "millicores", f["current/empty"], f["release/empty"]),
		newReleaseResult("idle/100-strict-pods", "millicores", f["current/pods"]-f["current/empty"], f["release/pods"]-f["release/empty"]),
	}, nil
}

// lease compares the CPU use of an agent with 110 idle sidecars, and of each sidecar, with the latest release.
// It needs root; see TestLeaseCost in test/e2e/costs.
var lease = benchmark{names: []string{"lease/agent", "lease/sidecar"}, run: runLease}

func runLease(ctx context.Context, r *runner) ([]result, error) {
	sidecars, each := "110", "20s"
	if r.short {
		sidecars, each = "5", "5s"
	}
	r.progress("lease: %s sidecars, %s per agent", sidecars, each)
	f, err := r.measureInTest(ctx, "TestLeaseCost", "-cost-sidecars", sidecars, "-idle-time", each)
	if err != nil {
		return nil, err
	}
	agent := newReleaseResult("lease/agent", "millicores", f["current/agent"], f["release/agent"])
	agent.Target, agent.Met = "at most 10 millicores above the baseline", new(agent.Value <= agent.Baseline+10)
	return []result{agent, newReleaseResult("lease/sidecar", "millicores", f["current/sidecar"], f["release/sidecar"])}, nil
}
