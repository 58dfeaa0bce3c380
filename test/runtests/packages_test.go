package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestListedPackagesExist(t *testing.T) {
	for _, pattern := range withoutRace {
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
	got := []testPackage{{path: module + "a"}, {path: module + "b"}, {path: module + "c"}}
	schedule(got, string(r.durations()))
	want := []testPackage{{path: module + "c", shards: 2}, {path: module + "b", shards: 1}, {path: module + "a", shards: 1}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
