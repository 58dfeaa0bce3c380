//go:build integration

package compat_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// The package that owns a state file checks that every field of the same samples is loaded.
func TestAgentStartsWithTheStateOfEachRelease(t *testing.T) {
	needsAgent(t)
	program := harness.Fingerpost(t)
	entries, err := os.ReadDir(samples)
	must(t, err)
	isLatest := func(e os.DirEntry) bool { return e.Name() == tools.LatestRelease[:8] }
	if !slices.ContainsFunc(entries, isLatest) {
		t.Errorf("%s has no sample state directory; README.md describes how to add one", tools.LatestVersion)
	}
	for _, entry := range entries {
		sample := entry.Name()
		t.Run(sample, func(t *testing.T) {
			want := map[string][]string{"services": {`"shop.v1.Cart"`}, "calls": {`"shop.v1.Cart/Say"`, `"total": 10`}}
			if sample == "cb03df2" { // it has only a checkpoint
				want = map[string][]string{"services": {`"shop.v1.Cart"`, `"shop.v1.Stock"`}}
			}
			dir := stateOf(t, sample)
			a := startAgent(t, program, dir)
			for command, texts := range want {
				rig.Eventually(t, timeout, func() error {
					out, err := a.query(command)
					for _, text := range texts {
						if err == nil && !bytes.Contains(out, []byte(text)) {
							err = fmt.Errorf("%s does not show %s:\n%s", command, text, out)
						}
					}
					return err
				})
			}
			for _, pattern := range []string{"*.corrupt*", "*.version-*"} {
				files, err := filepath.Glob(filepath.Join(dir, pattern))
				must(t, err)
				checkNone(t, files, "the agent set files aside as unreadable")
			}
		})
	}
}
