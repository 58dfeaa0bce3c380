//go:build integration

// Package symptoms_test breaks a working application in one way, and checks that the commands agree with what the
// application's client sees. Its faults are written from the user's side, so it finds problems that have no code yet.
//
// Each trial has its own process and its own cluster, so that it can judge the first line and the first screen of
// "fingerpost check". The API server, the chart, admission, the agent, the controller, the eBPF programs and Envoy are
// real. The test acts as the kubelet, the EndpointSlice controller, kube-proxy and DNS.
package symptoms_test

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

var (
	seed     = flag.Uint64("seed", testseed.Offset(), "selects the path on which each fault is tried")
	allPaths = flag.Bool("all-paths", false, "try each fault on all of its paths")

	// The flags of a trial's own process.
	trialName   = flag.String("trial", "", "run only this `FAULT/PATH`, in this process")
	outcomeFile = flag.String("outcome", "", "write the outcome of -trial to this `file`")
)

const (
	// minHarmfulFaults keeps the test from passing because its faults have no effect.
	minHarmfulFaults = 60
	// minNamedShare is the share of the harmful faults whose true cause must be on the first screen.
	minNamedShare = 0.9
)

func TestMain(m *testing.M) { testbed.Main(m, testbed.Role{Env: clientEnv, Run: runClient}) }

// commonTrials are part of the gate. They have each path, each place where a call can end, and a harmless fault.
var commonTrials = []string{
	"service_selector/sidecar",
	"service_target_port/detected",
	"route_timeout/sidecar",
	"policy_method/permissive",
	"target_name/proxyless",
	"server_sidecar_missing/strict",
	"server_strict/plain",
	"annotation_name/sidecar",
}

func TestCheckNamesCommonFaults(t *testing.T) {
	var trials []trial
	for _, name := range commonTrials {
		trials = append(trials, findTrial(t, name))
	}
	runTrials(t, trials)
}

func TestCheckNamesAllFaults(t *testing.T) {
	var trials []trial
	for i, f := range faults {
		for j, p := range f.paths {
			isSelected := uint64(j) == (uint64(i)+*seed)%uint64(len(f.paths))
			if isSelected || *allPaths {
				trials = append(trials, trial{f, p})
			}
		}
	}
	outcomes := runTrials(t, trials)
	harmful, named := 0, 0
	for _, o := range outcomes {
		if o.IsHarmful {
			harmful++
		}
		if o.IsHarmful && o.IsNamed {
			named++
		}
	}
	t.Logf("-seed %d: calls failed in %d of %d trials, and check named the cause of %d", *seed, harmful, len(outcomes), named)
	if len(outcomes) < len(trials) { // -run has selected some, or a trial has failed early
		return
	}
	if harmful < minHarmfulFaults || float64(named) < minNamedShare*float64(harmful) {
		t.Errorf("want at least %d harmful faults, and the cause of %.0f%% of them", minHarmfulFaults, 100*minNamedShare)
	}
}

// TestTrial is the process of one trial.
func TestTrial(t *testing.T) {
	if *trialName == "" {
		checkLists(t)
		return
	}
	var o outcome
	if *outcomeFile != "" {
		defer func() {
			text, _ := json.Marshal(o) // it has only booleans
			must(t, os.WriteFile(*outcomeFile, text, 0o600))
		}()
	}
	findTrial(t, *trialName).run(t, &o)
}

// checkLists checks that the names of the faults are unique, and that the other lists name only those.
func checkLists(t *testing.T) {
	for i, f := range faults {
		if slices.ContainsFunc(faults[:i], func(other fault) bool { return other.name == f.name }) {
			t.Errorf("duplicate fault %s", f.name)
		}
	}
	for _, name := range commonTrials {
		findTrial(t, name)
	}
	for _, e := range exceptions {
		for _, p := range e.paths {
			findTrial(t, e.fault+"/"+string(p))
		}
	}
}

func findTrial(t *testing.T, name string) trial {
	faultName, pathName, _ := strings.Cut(name, "/")
	for _, f := range faults {
		if f.name == faultName && slices.Contains(f.paths, path(pathName)) {
			return trial{f, path(pathName)}
		}
	}
	t.Fatalf("unknown trial %s", name)
	return trial{}
}

// runTrials runs each trial in its own process. Trials mostly wait, so it runs more than [testing.T.Parallel] would.
func runTrials(t *testing.T, trials []trial) (outcomes []outcome) {
	slots := make(chan struct{}, harness.MaxClusters) // a further trial would spend its timeout waiting for an API server
	results := make(chan outcome, len(trials))
	var running sync.WaitGroup
	for _, tr := range trials {
		running.Go(func() {
			t.Run(tr.String(), func(t *testing.T) {
				slots <- struct{}{}
				defer func() { <-slots }()
				results <- runInOwnProcess(t, tr)
			})
		})
	}
	running.Wait()
	close(results)
	for o := range results {
		outcomes = append(outcomes, o)
	}
	return outcomes
}

func runInOwnProcess(t *testing.T, tr trial) (o outcome) {
	file := filepath.Join(t.TempDir(), "outcome")
	cmd := fixture.TestsInNetwork("-test.run=^TestTrial$", "-test.v", "-test.timeout=10m",
		"-trial", tr.String(), "-outcome", file)
	output, err := cmd.CombinedOutput()
	// The prefix keeps the test runner from reading the results of that process as its own.
	t.Log("|", strings.ReplaceAll(string(output), "\n", "\n| "))
	if err != nil {
		t.Errorf("%v; repeat with -run TestTrial -trial %s", err, tr)
	}
	text, err := os.ReadFile(file)
	must(t, err)
	must(t, json.Unmarshal(text, &o))
	return o
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
