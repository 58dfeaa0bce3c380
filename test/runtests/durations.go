package main

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// recordedDurations has a line "SECONDS PACKAGE" for each slow package. To update it, copy [durationsFile] after a
// complete make test-all.
//
//go:embed durations.txt
var recordedDurations string

const (
	durationsFile      = "bin/test-durations.txt"
	minRecordedSeconds = 20
	// maxShardSeconds is long, because each shard starts its own API server.
	maxShardSeconds = 1300
)

// runsAlone is a package that keeps all CPUs busy by itself, with up to 16 clusters. Beside it, the agents and sidecars of
// other tests would stall for seconds, because they have no CPU requests.
const runsAlone = "test/e2e/symptoms"

// schedule puts the slowest packages first, and divides the very slow ones, so that none runs alone at the end.
func schedule(packages []testPackage, durations string) {
	seconds := map[string]int{}
	for line := range strings.Lines(durations) {
		number, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		seconds[module+dir], _ = strconv.Atoi(number)
	}
	slices.SortStableFunc(packages, func(a, b testPackage) int { return seconds[b.path] - seconds[a.path] })
	for i, p := range packages {
		packages[i].shards = 1 + seconds[p.path]/maxShardSeconds
	}
	if i := slices.IndexFunc(packages, func(p testPackage) bool { return p.matches(runsAlone) }); i >= 0 {
		alone := packages[i]
		alone.shards, alone.isAlone = 1, true
		copy(packages[1:], packages[:i]) // it goes first, because later it would wait for the slowest package
		packages[0] = alone
	}
}

// durations returns the wall times of the packages, in the format of [recordedDurations].
func (r *results) durations() (text []byte) {
	seconds := map[string]float64{}
	for shard, used := range r.used {
		dir, _, _ := strings.Cut(strings.TrimPrefix(shard, module), " ")
		seconds[dir] += used.wall.Seconds()
	}
	for _, dir := range slices.Sorted(maps.Keys(seconds)) {
		if seconds[dir] >= minRecordedSeconds {
			text = fmt.Appendf(text, "%.0f %s\n", seconds[dir], dir)
		}
	}
	return text
}
