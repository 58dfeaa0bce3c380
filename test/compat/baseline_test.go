//go:build integration

// Package compat_test checks that what earlier releases offered still works, and that the module can be installed.
// README.md describes the baselines in testdata.
package compat_test

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

var record = flag.Bool("record", false, "create missing baselines from the commits of their releases")

// released returns the sorted lines of all releases' baselines with the given file name. With -record, it creates a
// missing baseline from the lines that list returns for the release, except those of earlier releases. It never
// rewrites a baseline.
func released(t *testing.T, name string, list func(commit string, earlier []string) []string) []string {
	t.Helper()
	var all []string
	for _, commit := range tools.Releases() {
		file := filepath.Join("testdata", commit[:8], name)
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			if !*record {
				t.Fatalf("%s is missing; create it with go test -tags integration ./test/compat -record", file)
			}
			writeLines(t, file, without(list(commit, all), all))
		}
		all = append(all, readLines(t, file)...)
	}
	if len(all) == 0 {
		t.Fatalf("every %s is empty", name)
	}
	slices.Sort(all)
	return all
}

// without returns the lines that are not in excluded, sorted and without duplicates.
func without(lines, excluded []string) []string {
	excluded = slices.Sorted(slices.Values(excluded))
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(lines))), func(line string) bool {
		_, found := slices.BinarySearch(excluded, line)
		return found
	})
}

// readLines returns the lines of a file, except blank lines and comments.
func readLines(t *testing.T, file string) []string {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(s string) bool { return s == "" || s[0] == '#' })
}

func writeLines(t *testing.T, file string, lines []string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(t, os.WriteFile(file, []byte(strings.Join(append(lines, ""), "\n")), 0o644))
}

// checkNone reports a problem with the given lines, if there are any.
func checkNone(t *testing.T, lines []string, problem string) {
	t.Helper()
	if len(lines) > 0 {
		t.Errorf("%s:\n%s", problem, strings.Join(lines, "\n"))
	}
}
