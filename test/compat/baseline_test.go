//go:build integration

// Package compat_test checks that stored data still loads, that what the latest release documents still works, and that
// the module can be installed. README.md describes the baseline in testdata.
package compat_test

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

var record = flag.Bool("record", false, "rewrite the baseline from the commit of the latest release")

// released returns the lines of a file of the latest release's baseline. With -record, it first writes the lines that
// list returns to the file.
func released(t *testing.T, name string, list func() []string) []string {
	t.Helper()
	file := filepath.Join("testdata", tools.LatestRelease[:8], name)
	if *record {
		writeLines(t, file, without(list(), nil))
	}
	lines := readLines(t, file)
	if len(lines) == 0 {
		t.Fatalf("%s is empty", file)
	}
	return lines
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
