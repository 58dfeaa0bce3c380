//go:build integration

package lockorder_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools/lockorder"
)

func check(t *testing.T, dir, doc string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, doc))
	if err != nil {
		t.Fatal(err)
	}
	broken, err := lockorder.Check(dir, lockorder.ParseOrder(string(text)), "./...")
	if err != nil {
		t.Fatal(err)
	}
	return broken
}

// The locks of the program are as docs/internals/concurrency.md says.
func TestLocksAreAsTheDocsSay(t *testing.T) {
	for _, b := range check(t, "../..", "docs/internals/concurrency.md") {
		t.Error(b)
	}
}

// A program that breaks everything: its comments say where.
func TestEveryBreakIsFound(t *testing.T) {
	const dir = "testdata/broken"
	text, err := os.ReadFile(filepath.Join(dir, "broken.go"))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"broken.go:30: Bare.mu has no doc comment",
		"broken.go:36: Counter.Mutex is not documented",
		"Gone.mu is documented but does not exist",
		"documented lock order is unused: broken.all is never taken under A.mu",
	}
	for i, line := range strings.Split(string(text), "\n") {
		for _, m := range regexp.MustCompile(`// want (\S+) under (\S+)`).FindAllStringSubmatch(line, -1) {
			what := m[1] + " is taken"
			if m[1] == "log" {
				what = "a log line is written"
			}
			want = append(want, fmt.Sprintf("broken.go:%d: %s under %s", i+1, what, m[2]))
		}
	}
	slices.Sort(want)
	var got []string
	for _, b := range check(t, dir, "order.md") {
		what, _, _ := strings.Cut(b, ", which violates the documented lock order")
		what, _, _ = strings.Cut(what, " by ")
		got = append(got, what)
	}
	slices.Sort(got)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
