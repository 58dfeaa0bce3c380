package filewatch

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// A change is reported when no other one has followed for debounce, and at the latest
	// after maxDebounce.
	debounce    = 50 * time.Millisecond
	maxDebounce = 250 * time.Millisecond
	// pollInterval is how often the files are checked without an event: events can be lost,
	// and some file systems send none.
	pollInterval = time.Second
	// timestampStep is longer than the resolution of a file system's timestamps. A file that
	// was changed so recently can change again and keep its timestamp.
	timestampStep = 50 * time.Millisecond
)

// Watcher reports when the files change that [Read] reads.
type Watcher struct {
	path string
	log  *slog.Logger
	// refreshes has a channel from each call of Refresh, which Run closes in answer.
	refreshes chan chan struct{}
}

// New returns a watcher of the file or folder.
func New(path string, log *slog.Logger) *Watcher {
	return &Watcher{path: path, log: log, refreshes: make(chan chan struct{})}
}

// Run calls onChange at the start and after each change, until ctx ends.
func (w *Watcher) Run(ctx context.Context, onChange func()) {
	events, err := fsnotify.NewWatcher()
	if err != nil {
		w.log.Warn("file source is looked at every second: it cannot be watched", "path", w.path, "error", err)
		w.run(ctx, nil, nil, onChange)
		return
	}
	changed := make(chan struct{}, 1)
	var forwarding sync.WaitGroup
	forwarding.Go(func() { forwardEvents(events, changed) })
	w.run(ctx, events, changed, onChange)
	_ = events.Close()
	forwarding.Wait()
}

// Refresh waits until onChange was called for all changes that were made before the call, or
// until ctx ends.
func (w *Watcher) Refresh(ctx context.Context) {
	done := make(chan struct{})
	select {
	case w.refreshes <- done:
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// run is the only one that adds and removes folders of events, which can be nil.
func (w *Watcher) run(ctx context.Context, events *fsnotify.Watcher, changed <-chan struct{}, onChange func()) {
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	ready := time.NewTimer(0)
	defer ready.Stop()
	var firstChange time.Time     // that is not reported yet
	var refreshes []chan struct{} // that wait for it
	var reported string           // the fingerprint at the last report
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			if firstChange.IsZero() {
				firstChange = time.Now()
			}
			ready.Reset(min(debounce, max(0, maxDebounce-time.Since(firstChange))))
			continue
		case done := <-w.refreshes:
			if w.fingerprint() == reported {
				close(done)
				continue
			}
			// The program that writes the files may not have finished.
			refreshes = append(refreshes, done)
			if firstChange.IsZero() {
				firstChange = time.Now()
				ready.Reset(debounce)
			}
			continue
		case <-poll.C:
		case <-ready.C:
			firstChange = time.Time{}
		}
		if w.fingerprint() != reported {
			if events != nil { // first, so that no change is missed
				w.watchFolders(events)
			}
			reported = w.fingerprint()
			onChange()
		}
		if firstChange.IsZero() {
			for _, done := range refreshes {
				close(done)
			}
			refreshes = nil
		}
	}
}

// fingerprint returns a text that changes with the files.
func (w *Watcher) fingerprint() string {
	found, err := find(w.path)
	if err != nil {
		return err.Error()
	}
	now := time.Now()
	var b strings.Builder
	for _, paths := range [][]string{found.folders, found.files} {
		for _, path := range paths {
			info, err := os.Stat(path)
			if err != nil {
				return err.Error()
			}
			fmt.Fprintln(&b, path, inodeOf(info))
			if info.IsDir() {
				continue
			}
			changed := info.ModTime()
			if st, ok := info.Sys().(*syscall.Stat_t); ok { // programs cannot set this time
				changed = time.Unix(st.Ctim.Unix())
			}
			fmt.Fprintln(&b, info.Size(), info.ModTime().UnixNano(), changed.UnixNano())
			if now.Sub(changed) < timestampStep {
				fmt.Fprintln(&b, "as of", now.UnixNano())
			}
		}
	}
	return b.String()
}

// watchFolders watches the folders of the files, since a file is often replaced by renaming
// another one, and the folders of the links that lead there, as in a ConfigMap volume. For what
// cannot be watched there is the fingerprint.
func (w *Watcher) watchFolders(events *fsnotify.Watcher) {
	wanted := map[string]bool{}
	add := func(folder string) {
		// A watch stays with its folder when a link to the folder changes, so the folder is
		// watched by its real name.
		if real, err := filepath.EvalSymlinks(folder); err == nil {
			wanted[real] = true
		}
	}
	add(filepath.Dir(w.path))
	for path := w.path; path != filepath.Dir(path); path = filepath.Dir(path) {
		if isLink(path) {
			add(filepath.Dir(path))
		}
	}
	if found, err := find(w.path); err == nil {
		for _, path := range found.folders {
			add(path)
			if isLink(path) {
				add(filepath.Dir(path))
			}
		}
		for _, path := range found.files {
			if !isLink(path) {
				continue
			}
			if target, err := filepath.EvalSymlinks(path); err == nil {
				add(filepath.Dir(target))
			}
		}
	}
	for _, folder := range events.WatchList() {
		if !wanted[folder] {
			_ = events.Remove(folder)
		}
	}
	for folder := range wanted {
		_ = events.Add(folder)
	}
}

func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// forwardEvents sends to changed, which has room for one, after each event and error of the
// watcher, until the watcher is closed. It needs a goroutine of its own: fsnotify adds no folder
// while an error waits to be received.
func forwardEvents(events *fsnotify.Watcher, changed chan<- struct{}) {
	for open := true; open; {
		select {
		case _, open = <-events.Events:
		case _, open = <-events.Errors: // events were lost
		}
		notify.Wake(changed)
	}
}
