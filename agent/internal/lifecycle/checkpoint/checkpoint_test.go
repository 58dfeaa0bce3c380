package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

var web = nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "web"}

// fakeSource is a source whose pods can be saved.
type fakeSource struct {
	kube.Source
	version atomic.Uint64
	failing atomic.Bool
}

func (s *fakeSource) Version() uint64 { return s.version.Load() }

func (s *fakeSource) Resume(pods nodecache.SavedPods) bool {
	s.version.Store(pods.Version)
	return pods.Line != ""
}

func (s *fakeSource) Checkpoint(context.Context) (nodecache.SavedPods, error) {
	if s.failing.Load() {
		return nodecache.SavedPods{}, errors.New("cache not synced")
	}
	return nodecache.SavedPods{Line: "cluster", Version: s.Version(), Data: []byte("pods")}, nil
}

// agent runs a Checkpoint in simulated time.
type agent struct {
	*Checkpoint
	restored Restored
	source   *fakeSource
	registry *prometheus.Registry
	owners   byte
	t        *testing.T
	stop     func()
}

func start(t *testing.T, dir string) *agent {
	a := &agent{t: t, source: &fakeSource{}, registry: prometheus.NewRegistry()}
	directory := nodecache.New(nodecache.Options{})
	a.Checkpoint, a.restored = Restore(dir, directory, a.source, &health.Registry{}, slog.New(slog.DiscardHandler), a.registry)
	collector := collect.New(collect.Options{Directory: directory, Scheduler: schedule.New(schedule.Options{})})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		a.Run(ctx, collector, func(now time.Time) { a.restored.Dependencies.Use(web, []string{"shop/last.Call"}, now) })
	})
	a.stop = func() { cancel(); running.Wait() }
	t.Cleanup(a.stop)
	synctest.Wait()
	return a
}

func (a *agent) addOwner() {
	a.owners++
	uid := fmt.Sprint("uid-", a.owners)
	reservation := a.directory.UpsertPod(&nodecache.Pod{
		UID: uid, Name: uid, State: nodecache.Serving, Addr: netip.AddrFrom4([4]byte{192, 0, 2, a.owners}),
		Common: &nodecache.Common{Namespace: "shop", Owner: nodecache.OwnerKey{UID: uid}, Workload: web},
	})
	if err := a.directory.Commit(reservation, &nodecache.Info{Collected: time.Now()}); err != nil {
		a.t.Fatal(err)
	}
}

func (a *agent) changePods() { a.source.version.Add(1) }

func (a *agent) addDependency() {
	a.restored.Dependencies.Use(web, []string{"shop/v1.Cart"}, time.Now())
}

// expectAfter waits, and then compares the counts of successful and failed saves.
func (a *agent) expectAfter(t *testing.T, wait time.Duration, ok, failed float64) {
	t.Helper()
	time.Sleep(wait)
	synctest.Wait()
	families, err := a.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		if family.GetName() == "fingerpost_checkpoint_saves_total" {
			for _, m := range family.GetMetric() {
				got[m.GetLabel()[0].GetValue()] = m.GetCounter().GetValue()
			}
		}
	}
	if got["ok"] != ok || got["failed"] != failed {
		t.Errorf("saves: %v, want %v successful and %v failed", got, ok, failed)
	}
}

func TestEachKindOfChangeIsSavedOnceAfterItsDelay(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*agent)
		delay  time.Duration
		saves  float64
	}{
		{"nothing", func(*agent) {}, podInterval, 0},
		{"owner", (*agent).addOwner, changeDelay, 1},
		{"two owners", func(a *agent) { a.addOwner(); a.addOwner() }, changeDelay, 1},
		{"dependency", (*agent).addDependency, podInterval, 1},
		{"pods", (*agent).changePods, podInterval, 1},
		{"pods that cannot be saved", func(a *agent) { a.source.failing.Store(true); a.changePods() }, podInterval, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := start(t, t.TempDir())
				tt.change(a)
				a.expectAfter(t, tt.delay-time.Millisecond, 0, 0)
				a.expectAfter(t, time.Millisecond, tt.saves, 0)
				a.expectAfter(t, time.Hour, tt.saves, 0)
			})
		})
	}
}

func TestSavesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := start(t, t.TempDir())
		a.addOwner()
		a.expectAfter(t, changeDelay, 1, 0)
		a.addOwner()
		a.expectAfter(t, minInterval-time.Millisecond, 1, 0)
		a.expectAfter(t, time.Millisecond, 2, 0)
	})
}

func TestFailedSaveIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		obstacle := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		a := start(t, filepath.Join(obstacle, "state"))
		a.addOwner()
		a.expectAfter(t, podInterval, 0, 1)
		if a.health.Get(health.Checkpoint).OffMessage() == "" {
			t.Error("the failure is not reported")
		}
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		a.expectAfter(t, retryInterval-time.Millisecond, 0, 1)
		a.expectAfter(t, time.Millisecond, 1, 1)
		if reason := a.health.Get(health.Checkpoint).OffMessage(); reason != "" {
			t.Errorf("the checkpoint is still off: %s", reason)
		}
	})
}

func TestNextAgentRestoresWhatWasSavedAtShutdown(t *testing.T) {
	for _, tt := range []struct {
		name          string
		noDir, noPods bool
		owners, names int
		podsVersion   uint64
	}{
		{name: "everything", owners: 1, names: 2, podsVersion: 1},
		{name: "pods cannot be saved", noPods: true, owners: 1, names: 2},
		{name: "no state directory", noDir: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				if tt.noDir {
					dir = ""
				}
				a := start(t, dir)
				a.source.failing.Store(tt.noPods)
				a.addOwner()
				a.addDependency()
				a.changePods()
				a.stop()

				next := start(t, dir)
				if owners := next.directory.Snapshot(); len(owners) != tt.owners {
					t.Errorf("restored %d owners, want %d", len(owners), tt.owners)
				}
				if _, names := next.restored.Dependencies.Len(); names != tt.names {
					t.Errorf("restored %d dependencies, want %d", names, tt.names)
				}
				if got := next.source.Version(); got != tt.podsVersion || next.restored.Pods != (got > 0) {
					t.Errorf("restored pods: %t, version %d, want version %d", next.restored.Pods, got, tt.podsVersion)
				}
			})
		})
	}
}
