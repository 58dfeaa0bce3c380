package keptpods_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/keptpods"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const sample = `{"version":1,"keptPods":[{"key":"127.1.0.1","headless":true,"clusterIPs":["10.96.0.1:80"],` +
	`"namespace":"shop","service":"cart","split":true,"affinity":true,` +
	`"keptSince":"2026-05-01T12:02:00Z","pods":[{"uid":"a","address":"10.0.0.1:50051","otherAddress":"fd00::1","node":"n1",` +
	`"zone":"z","hashKey":"cart-0","anywhere":true,"readySince":"2026-05-01T12:00:00Z","readyUntil":"2026-05-01T12:02:00Z"}]}]}`

func newCompiler(t *testing.T) *resources.Compiler {
	c, err := resources.New(resources.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// changeAndSave makes the compiler forget a destination that is older than its others, and saves as at shutdown.
func changeAndSave(t *testing.T, c *resources.Compiler, load func(), dir string) {
	old := resources.SavedDestination{Key: "old", SavedPods: endpoints.SavedPods{Pods: []endpoints.SavedPod{{UID: "old"}}}}
	c.RestoreKeptPods([]resources.SavedDestination{old})
	c.ExpireClusters(time.Unix(1, 0))
	c.ExpireClusters(time.Unix(1, 0).Add(time.Hour))
	load()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	keptpods.Keep(ctx, c, dir, slog.New(slog.DiscardHandler))
}

// A field that Load ignores would be missing from the saved file.
func TestPodsAreLoadedAndSavedWhole(t *testing.T) {
	c, dir := newCompiler(t), t.TempDir()
	changeAndSave(t, c, func() {
		if err := keptpods.Load(c, statedirtest.DirWith(t, statedir.KeptPods, []byte(sample))); err != nil {
			t.Fatal(err)
		}
	}, dir)
	saved, err := os.ReadFile(filepath.Join(dir, string(statedir.KeptPods)))
	if err != nil || string(saved) != sample {
		t.Errorf("saved %s (%v)\nwant  %s", saved, err, sample)
	}
}

func TestStateFile(t *testing.T) {
	statedirtest.Component{
		Name:  statedir.KeptPods,
		Valid: []byte(sample),
		Newer: []byte(`{"version":2,"keptPods":{}}`),
		Start: func(t *testing.T, dir string) func() {
			c := newCompiler(t)
			_ = keptpods.Load(c, dir) // the file may be damaged
			return func() { changeAndSave(t, c, func() {}, dir) }
		},
	}.Run(t)
}
