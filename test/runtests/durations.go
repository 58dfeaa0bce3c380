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
}

// runAlone are the packages that keep two CPUs busy by themselves, with many clusters or with clients in four
// languages. Beside other packages, their clients and servers would stall for seconds.
var runAlone = []string{"test/e2e/symptoms", "test/e2e/headless", "test/e2e/proxyless"}

// isolate marks the packages that run alone, and puts them first. Later they would wait for the slowest package.
func isolate(packages []testPackage) []testPackage {
	var alone, others []testPackage
	for _, p := range packages {
		if slices.ContainsFunc(runAlone, p.matches) {
			p.shards, p.isAlone = 1, true
			alone = append(alone, p)
		} else {
			others = append(others, p)
		}
	}
	return append(alone, others...)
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
