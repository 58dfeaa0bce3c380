package main

import (
	"slices"
	"strings"
)

// withoutRace are the packages in which the race detector would check only the test: they run the fingerpost binary,
// render manifests or analyze source code.
var withoutRace = []string{
	"test/e2e/...", "test/compat", "test/kubeproxy", "daemonset", "daemonset/injection", "docs", "internal",
	"tools/lockorder", "tools/refdocs",
	"agent/internal/balance", // an exception: the race detector makes its simulation take ten CPU minutes
}

// raceTests selects the tests that use the race detector, in the packages where the others would take minutes with it.
// Those run in one goroutine, or repeat a smaller test at a larger size.
var raceTests = map[string]func(test string) bool{
	"agent/internal/publish/nodemodel": allExcept("TestOldNodeHoldsWhatANewNodeWould", "TestWorkDoesNotGrowWithUnrelatedObjects",
		"TestSidecarRequestsClustersAgainOnceItsUnknownNamesExpire"),
	"agent/kube":    allExcept("TestHeapOfManyPods", "TestListsOfManySourcesAreSpread", "TestAgentListsEachResourceOnceAndThenWatches"),
	"agent/peer":    allExcept("TestClusterOf300NodesCollectsEachOwnerOnce"),
	"nodecache":     allExcept("TestRandomHistoriesAgreeWithTheModel"),
	"xds/resources": func(test string) bool { return test == "TestReadersRunBesideChanges" },
	// This test measures allocations, and the race detector pads each short string to 16 bytes.
	"internal/budget/intake": allExcept("TestEstimateCoversWhatDecodingAllocates"),
}

func allExcept(tests ...string) func(string) bool {
	return func(test string) bool { return !slices.Contains(tests, test) }
}

// withRace enables the race detector for the packages that need it. A package in [raceTests] is returned twice.
func withRace(packages []testPackage) (all []testPackage) {
	for _, p := range packages {
		if p.isSplit = raceTests[strings.TrimPrefix(p.path, module)] != nil; p.isSplit {
			all = append(all, p)
		}
		p.race = !slices.ContainsFunc(withoutRace, p.matches)
		all = append(all, p)
	}
	return all
}

// omits reports whether a test runs in the package's other binary.
func (p testPackage) omits(test string) bool {
	return p.isSplit && raceTests[strings.TrimPrefix(p.path, module)](test) != p.race
}
