package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// cost compares sidecars, with TLS and without, with minimal Envoys. This needs root, a controller and a network for
// each pod, which TestCost of test/e2e/mtls sets up.
var cost = benchmark{names: costNames(), run: runCost}

// compareCosts returns the results of the figures of TestCost.
func compareCosts(figures map[string]float64) (results []result) {
	for _, c := range []struct{ name, way, baseline string }{
		{"tls", "tls", "pair"}, {"tls-to-plaintext", "tls", "plaintext"}, {"plaintext", "plaintext", "minimal"},
		{"tls-noise", "pair-again", "pair"}, {"plaintext-noise", "minimal-again", "minimal"},
	} {
		for _, f := range []struct{ name, unit string }{{"/p50", "us"}, {"/p99", "us"}, {"/cpu", "us"}, {"/memory", "MB"}} {
			results = append(results, newResult("cost/"+c.name+f.name, f.unit, figures[c.way+f.name], figures[c.baseline+f.name]))
		}
	}
	return results
}

func costNames() (names []string) {
	for _, r := range compareCosts(nil) {
		names = append(names, r.Name)
	}
	return names
}

func runCost(ctx context.Context, r *runner) ([]result, error) {
	blocks, file := "6", filepath.Join(r.dir, "cost.json")
	if r.short {
		blocks = "1"
	}
	r.progress("cost: %s blocks of some 25 s", blocks)
	out, err := exec.CommandContext(ctx, "go", "test", "-count", "1", "-run", "^TestCost$", "github.com/fingerpost/fingerpost/test/e2e/mtls",
		"-cost-blocks", blocks, "-cost-rounds", "40", "-cost-file", file).CombinedOutput()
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
		return nil, fmt.Errorf("TestCost has measured nothing: %s", out)
	}
	return compareCosts(figures), nil
}
