//go:build integration

package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestRunnerRunsEachTestOnceAndReportsEveryFailure(t *testing.T) {
	const header = `package p; import ("os"; "testing"); var _ = os.Exit;`
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"go.mod": "module m\ngo 1.26\n",
		"a/same/p_test.go": header + `func TestA(*testing.T) {}; func TestAB(*testing.T) {}
			func FuzzC(f *testing.F) { f.Fuzz(func(*testing.T, int) {}) }`,
		"a/same/q_test.go": "//go:build integration\n\n" + header + `func TestD(t *testing.T) { t.Run("sub", TestA) }`,
		"b/same/p_test.go": header + `func TestA(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Fail() }) }`,
		"exits/p_test.go":  header + `func TestA(*testing.T) { os.Exit(0) }`,
		"leaks/p_test.go":  header + `func TestA(*testing.T) {}; func TestMain(m *testing.M) { m.Run(); os.Exit(1) }`,
		"broken/p_test.go": header + `func TestA(*testing.T) { intendedCompileError() }`,
	})
	for all, wantPassed := range map[bool]int{false: 4, true: 6} {
		r := &runner{all: all, dir: t.TempDir(), results: newResults(nil, nil)}
		packages, err := r.listPackages(t.Context(), []string{"./..."})
		if err != nil {
			t.Fatal(err)
		}
		packages[0].shards = 3
		if err := r.run(t.Context(), packages); err != nil {
			t.Fatal(err)
		}
		var failed []string
		for _, id := range r.results.failed {
			failed = append(failed, id.String())
		}
		slices.Sort(failed)
		wantFailed := []string{"m/b/same TestA", "m/b/same TestA/sub", "m/broken", "m/exits TestA", "m/leaks"}
		if r.results.totals.passed != wantPassed || !slices.Equal(failed, wantFailed) {
			t.Errorf("all=%t: %d passed and %q failed, want %d and %q",
				all, r.results.totals.passed, failed, wantPassed, wantFailed)
		}
		if _, ok := r.results.used["m/a/same [3/3]"]; !ok {
			t.Errorf("all=%t: the third shard did not run: %v", all, r.results.used)
		}
	}
}

func TestKeptBinaryDoesNotHideACompileError(t *testing.T) {
	t.Chdir(t.TempDir())
	keepIn := t.TempDir()
	for wantFailed, body := range []string{"", "intendedCompileError()"} {
		const test = `package p; import "testing"; func TestA(*testing.T) {`
		writeFiles(t, map[string]string{"go.mod": "module m\n", "a/p_test.go": test + "}", "b/p_test.go": test + body + "}"})
		r := &runner{dir: t.TempDir(), keepIn: keepIn, results: newResults(nil, nil)}
		packages, err := r.listPackages(t.Context(), []string{"./..."})
		if err == nil {
			err = r.run(t.Context(), packages)
		}
		if got := r.results.totals; err != nil || got.failed != wantFailed || got.passed != 2-wantFailed {
			t.Errorf("with %q: %v, error %v", body, got, err)
		}
	}
}

func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
