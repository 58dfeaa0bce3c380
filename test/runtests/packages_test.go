package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestListedPackagesExist(t *testing.T) {
	for _, pattern := range slices.AppendSeq(slices.Clone(withoutRace), maps.Keys(raceTests)) {
		if _, err := os.Stat(filepath.Join("..", "..", strings.TrimSuffix(pattern, "/..."))); err != nil {
			t.Error(err)
		}
	}
}

func TestRecordedDurationsOrderAndDivideThePackages(t *testing.T) {
	const half = maxShardSeconds * 2 / 3 * time.Second
	r := results{used: map[string]usage{
		module + "b": {wall: time.Minute}, module + "c [1/2]": {wall: half}, module + "c [2/2]": {wall: half},
	}}
	got := []testPackage{{path: module + "a"}, {path: module + "b"}, {path: module + runAlone[0]}, {path: module + "c"}}
	schedule(got, string(r.durations()))
	got = isolate(got)
	want := []testPackage{
		{path: module + runAlone[0], shards: 1, isAlone: true},
		{path: module + "c", shards: 2}, {path: module + "b", shards: 1}, {path: module + "a", shards: 1},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// These packages take minutes to compile, and the product does not link them.
func TestFirstTierImportsNoLargeTestDependency(t *testing.T) {
	const format = `{{if eq .Name "main"}}{{.ImportPath}} {{join .Deps " "}}{{end}}`
	out, err := compiler(t.Context(), "go", "list", "-C", "../..", "-e", "-tags=", "-test", "-f", format, "./...").Output()
	if err != nil || !strings.Contains(string(out), ".test ") {
		t.Fatalf("found no test binaries: %v", err)
	}
	for line := range strings.Lines(string(out)) {
		name, imports, isTest := strings.Cut(line, ".test ")
		for _, large := range []string{"k8s.io/client-go/kubernetes", "github.com/chromedp/chromedp"} {
			if isTest && slices.Contains(strings.Fields(imports), large) {
				t.Errorf("the tests of %s import %s: use internal/testing/rig, or add the build tag integration", name, large)
			}
		}
	}
}

func TestEachTestOfASplitPackageRunsInOneBinary(t *testing.T) {
	for test, wantRace := range map[string]bool{"TestHeapOfManyPods": false, "TestAnyOther": true} {
		runsIn := slices.DeleteFunc(withRace([]testPackage{{path: module + "agent/kube"}}),
			func(p testPackage) bool { return p.omits(test) })
		if len(runsIn) != 1 || runsIn[0].race != wantRace {
			t.Errorf("%s runs in %+v, want one binary with race=%t", test, runsIn, wantRace)
		}
	}
}
