package statedir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// counter is a state file that holds a number.
func counter(dir string, name Name) *File[int] {
	return New(dir, name, func(data []byte) (int, error) { return DecodeJSON[int](data, 0) }, slog.New(slog.DiscardHandler))
}

func create(t *testing.T, dir, name, content string, age time.Duration) {
	t.Helper()
	path, at := filepath.Join(dir, name), time.Now().Add(-age)
	must(t, os.WriteFile(path, []byte(content), 0o644))
	must(t, os.Chtimes(path, at, at))
}

// expect compares the content of a directory, without the checkpoint's lock.
func expect(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)
	got := map[string]string{}
	for _, e := range entries {
		data, _ := os.ReadFile(filepath.Join(dir, e.Name())) // empty for a directory
		got[e.Name()] = string(data)
	}
	delete(got, "checkpoint.lock")
	if !maps.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
}

func TestEarliestAndLatestCopiesAreKept(t *testing.T) {
	dir := t.TempDir()
	f := counter(dir, Calls)
	create(t, dir, "calls.json", `{"version":2}`, 0)
	must(t, f.Write([]byte("1")))
	for n := range 6 {
		create(t, dir, "calls.json", fmt.Sprint("damage ", n), 0)
		must(t, f.Write([]byte("1")))
	}
	expect(t, dir, map[string]string{
		"calls.json":           "1",
		"calls.json.version-2": `{"version":2}`,
		"calls.json.corrupt":   "damage 0",
		"calls.json.corrupt.2": "damage 1",
		"calls.json.corrupt.3": "damage 5",
	})
}

func TestWriteFailsIfOnlySettingAsideFails(t *testing.T) {
	dir := t.TempDir()
	for _, suffix := range []string{"", ".2", ".3"} {
		must(t, os.Mkdir(filepath.Join(dir, "calls.json.corrupt"+suffix), 0o700))
	}
	create(t, dir, "calls.json", "damage", 0)
	f := counter(dir, Calls)
	_, loadErr := f.Load()
	for name, err := range map[string]error{
		"Load":   loadErr,
		"Write":  f.Write([]byte("1")),
		"Update": f.Update(func(io.Writer, int) error { return nil }),
		"Delete": f.Delete(),
	} {
		if err == nil || !strings.Contains(err.Error(), "cannot set it aside") {
			t.Errorf("%s: got %v", name, err)
		}
	}
	expect(t, dir, map[string]string{
		"calls.json": "damage", "calls.json.corrupt": "", "calls.json.corrupt.2": "", "calls.json.corrupt.3": "",
	})
}

func TestFileThatBecomesReadableAfterAFailedLoadIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		create(t, dir, "calls.json", "damage", 0)
		lock, err := acquire(dir, "", 0)
		must(t, err)
		f := counter(dir, Calls)
		if _, err := f.Load(); !errors.Is(err, ErrLocked) {
			t.Fatalf("got %v, want a lock timeout", err)
		}
		must(t, lock.Close())
		create(t, dir, "calls.json", "35", 0)
		must(t, f.Write([]byte("1")))
		must(t, f.Write([]byte("2")))
		expect(t, dir, map[string]string{"calls.json": "2", "calls.json.corrupt": "35"})
	})
}

func TestDeleteSetsAnUnreadableFileAside(t *testing.T) {
	dir := t.TempDir()
	f := counter(dir, ControllerOutage)
	for _, content := range []string{"1", `{"version":3}`} {
		create(t, dir, "controller-outage.json", content, 0)
		must(t, f.Delete())
	}
	must(t, f.Delete())
	expect(t, dir, map[string]string{"controller-outage.json.version-3": `{"version":3}`})
}

func TestFailedUpdateLeavesTheFile(t *testing.T) {
	dir := t.TempDir()
	create(t, dir, "call-history", "1", 0)
	err := counter(dir, CallHistory).Update(func(w io.Writer, _ int) error {
		_, _ = io.WriteString(w, "partial")
		return io.ErrShortWrite
	})
	if !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v", err)
	}
	expect(t, dir, map[string]string{"call-history": "1"})
}

func TestOverlappingUpdatesLoseNothing(t *testing.T) {
	for _, name := range []Name{Checkpoint, CallHistory} {
		// In simulated time, a slow disk cannot cause a lock timeout.
		synctest.Test(t, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "state")
			var writers sync.WaitGroup
			for range 4 {
				writers.Go(func() {
					for range 5 {
						err := counter(dir, name).Update(func(w io.Writer, n int) error {
							_, err := fmt.Fprint(w, n+1)
							return err
						})
						if err != nil {
							t.Error(err)
						}
					}
				})
			}
			writers.Wait()
			expect(t, dir, map[string]string{string(name): "20"})
		})
	}
}

func TestLeftoversAreRemoved(t *testing.T) {
	const month = 30 * 24 * time.Hour
	for trigger, run := range map[string]func(dir string) error{
		"start": Prepare,
		"write": func(dir string) error { return counter(dir, ClientTokens).Write([]byte("1")) },
	} {
		t.Run(trigger, func(t *testing.T) {
			dir, want := t.TempDir(), map[string]string{}
			for _, file := range []struct {
				name string
				age  time.Duration
				kept bool
			}{
				{"client-tokens.json", month, true},
				{"checkpoint.tmp", 0, false},
				{"client-tls.pem.tmp", 0, false},
				{".calls.json.123456", 2 * abandonedAfter, false},
				{".client-tls.pem.42", month, false},
				{".calls.json.654321", time.Minute, true}, // a released version may still be writing it
				{"checkpoint.corrupt.2", month, false},
				{"checkpoint.version-2", time.Hour, true},
				{"calls.json.version-2", month, true},
				{"other.tmp", month, true},
			} {
				create(t, dir, file.name, "1", file.age)
				if file.kept {
					want[file.name] = "1"
				}
			}
			must(t, run(dir))
			expect(t, dir, want)
		})
	}
}

func TestTemporaryFileOfALiveWriterStays(t *testing.T) {
	for name := range files {
		dir := t.TempDir()
		must(t, counter(dir, name).Update(func(w io.Writer, _ int) error {
			must(t, Prepare(dir)) // another agent starts
			_, err := io.WriteString(w, "1")
			return err
		}))
		expect(t, dir, map[string]string{string(name): "1"})
	}
}

func TestLeftoverDoesNotWidenPermissions(t *testing.T) {
	dir := t.TempDir()
	create(t, dir, "client-tls.pem.tmp", "readable by all", 0)
	must(t, counter(dir, ClientCertificate).Write([]byte("1")))
	info, err := os.Stat(filepath.Join(dir, "client-tls.pem"))
	must(t, err)
	if info.Mode() != 0o600 {
		t.Errorf("mode %v, want 0600", info.Mode())
	}
}

func TestOneAgentOwnsTheCallTotals(t *testing.T) {
	dir := t.TempDir()
	release, err := counter(dir, Calls).TryOwn()
	must(t, err)
	if _, err := counter(dir, Calls).TryOwn(); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want ErrLocked", err)
	}
	release()
	release, err = counter(dir, Calls).TryOwn()
	must(t, err)
	release()
	expect(t, dir, map[string]string{"calls.lock": ""})
}

func TestRemoveAllRemovesOnlyStateFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a [pattern]")
	if removed, err := RemoveAll(dir); err != nil || removed != nil {
		t.Errorf("without a directory: removed %v, %v", removed, err)
	}
	must(t, Prepare(dir))
	want := []string{filepath.Join(dir, "checkpoint.lock"), filepath.Join(dir, "calls.lock")}
	for name := range files {
		for _, format := range []string{"%s", "%s.tmp", ".%s.123", "%s.corrupt", "%s.corrupt.2", "%s.version-2"} {
			want = append(want, filepath.Join(dir, fmt.Sprintf(format, name)))
		}
	}
	for _, path := range want {
		create(t, dir, filepath.Base(path), "", 0)
	}
	create(t, dir, "checkpoints", "foreign", 0)
	removed, err := RemoveAll(dir)
	must(t, err)
	if slices.Sort(want); !slices.Equal(removed, want) {
		t.Errorf("removed %v, want %v", removed, want)
	}
	expect(t, dir, map[string]string{"checkpoints": "foreign"})
}

func TestWithoutADirectoryNothingIsStored(t *testing.T) {
	f := counter("", Calls)
	release, err := f.TryOwn()
	release()
	must(t, errors.Join(err, f.Write([]byte("1")), f.Update(nil), f.Delete()))
	if n, err := f.Load(); n != 0 || err != nil {
		t.Errorf("loaded %d, %v", n, err)
	}
}

func TestEveryFileIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/ports-and-files.md")
	must(t, err)
	for name, file := range files {
		for _, entry := range []string{string(name), file.writeLock, file.ownerLock} {
			if entry != "" && !strings.Contains(string(page), "`"+entry+"`") {
				t.Errorf("docs/reference/ports-and-files.md does not list %s", entry)
			}
		}
	}
}

func TestPeriodicSaveSkipsUnchangedStateAndRetriesFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var changes, saves, reports atomic.Uint64
		var failing atomic.Bool
		save := func() error {
			if saves.Add(1); failing.Load() {
				return errors.New("disk full")
			}
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		go SavePeriodically(ctx, time.Minute, changes.Load, save, func(error) { reports.Add(1) })
		for _, step := range []struct {
			name                    string
			changes, saves, reports uint64
			failing                 bool
		}{
			{name: "unchanged"},
			{name: "changed", changes: 1, saves: 1},
			{name: "unchanged again", changes: 1, saves: 1},
			{name: "failure", changes: 2, saves: 2, reports: 1, failing: true},
			{name: "same failure", changes: 2, saves: 3, reports: 1, failing: true},
			{name: "recovery", changes: 2, saves: 4, reports: 1},
		} {
			changes.Store(step.changes)
			failing.Store(step.failing)
			time.Sleep(time.Minute)
			if synctest.Wait(); saves.Load() != step.saves || reports.Load() != step.reports {
				t.Errorf("%s: %d saves and %d reports", step.name, saves.Load(), reports.Load())
			}
		}
		changes.Add(1)
		cancel()
		if synctest.Wait(); saves.Load() != 5 {
			t.Error("the last change was not saved at shutdown")
		}
	})
}
