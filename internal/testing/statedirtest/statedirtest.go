// Package statedirtest has the tests that every user of a state file must pass, and sample files of released versions.
package statedirtest

import (
	"bytes"
	"embed"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

//go:embed testdata
var samples embed.FS

// Sample returns a file as the release with the given commit wrote it. Never regenerate these files.
func Sample(t *testing.T, release string, name statedir.Name) []byte {
	t.Helper()
	data, err := samples.ReadFile(path.Join("testdata", release, string(name)))
	must(t, err)
	return data
}

// AtSampleTime runs test in simulated time, shortly after the samples of release 94d13260 were written.
func AtSampleTime(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, 12, 25, 12, 10, 47, 0, time.UTC)))
		test(t)
	})
}

// EachSample runs test with [AtSampleTime] for every release that has a sample of the file.
func EachSample(t *testing.T, name statedir.Name, test func(t *testing.T, sample []byte)) {
	files, err := fs.Glob(samples, path.Join("testdata", "*", string(name)))
	if err != nil || len(files) == 0 {
		t.Fatalf("no samples of %s: %v", name, err)
	}
	for _, file := range files {
		release := path.Base(path.Dir(file))
		t.Run(release, func(t *testing.T) {
			AtSampleTime(t, func(t *testing.T) { test(t, Sample(t, release, name)) })
		})
	}
}

// DirWith returns a new state directory with one file.
func DirWith(t *testing.T, name statedir.Name, data []byte) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, string(name)), data, 0o600))
	return dir
}

// Component is the code that loads and saves one state file.
type Component struct {
	Name  statedir.Name
	Valid []byte // a file that the component can load
	Newer []byte // a file of a later format version
	// Start loads the file from dir, as a starting agent does. The returned function changes the state and saves it.
	// Both must access the disk only on the calling goroutine.
	Start func(t *testing.T, dir string) (save func())
}

// Run checks that the component never overwrites a file that it cannot read.
func (c Component) Run(t *testing.T) {
	for _, d := range c.damages(t) {
		for _, obstacle := range []string{"no obstacle", "earlier copy", "read-only directory"} {
			for _, when := range []string{"before the start", "after the start", "after a save"} {
				t.Run(d.name+"/"+obstacle+"/"+when, func(t *testing.T) { c.check(t, d, obstacle, when) })
			}
		}
	}
}

// damage is one way in which a file can be unreadable.
type damage struct {
	name   string
	create func(path string) error
}

func (c Component) damages(t *testing.T) []damage {
	file := func(data []byte, mode fs.FileMode) func(string) error {
		return func(path string) error { return os.WriteFile(path, data, mode) }
	}
	other := statedir.Calls
	if c.Name == other {
		other = statedir.DetectedPorts
	}
	return []damage{
		{"another state file", file(Sample(t, "0c21f0ca", other), 0o600)},
		{"garbage", file([]byte("\xff\x00garbage"), 0o600)},
		{"zeros", file(make([]byte, len(c.Valid)), 0o600)},
		{"truncated", file(c.Valid[:len(c.Valid)/2], 0o600)},
		{"empty", file(nil, 0o600)},
		{"newer", file(c.Newer, 0o600)},
		{"no permission", file(c.Valid, 0)},
		{"read error", func(path string) error { return os.Symlink(filepath.Base(path), path) }},
		{"FIFO", func(path string) error { return unix.Mkfifo(path, 0o600) }},
		{"directory", func(path string) error { return os.MkdirAll(filepath.Join(path, "content"), 0o700) }},
	}
}

func (c Component) check(t *testing.T, d damage, obstacle, when string) {
	enforcePermissions(t)
	dir := DirWith(t, c.Name, c.Valid)
	path := filepath.Join(dir, string(c.Name))
	var protected []snapshot
	if obstacle == "earlier copy" {
		for _, suffix := range []string{".corrupt", ".version-2"} {
			must(t, os.WriteFile(path+suffix, []byte("earlier"), 0o600))
			protected = append(protected, snapshotOf(t, path+suffix))
		}
	}
	var save func()
	if when != "before the start" {
		save = c.Start(t, dir)
	}
	if when == "after a save" {
		save()
	}
	must(t, os.RemoveAll(path))
	must(t, d.create(path))
	damaged := snapshotOf(t, path)
	protected = append(protected, damaged)
	if obstacle == "read-only directory" {
		must(t, os.Chmod(dir, 0o500))
		defer func() { must(t, os.Chmod(dir, 0o700)) }()
	}
	if save == nil {
		save = c.Start(t, dir)
	}
	save()
	if obstacle == "read-only directory" {
		if !damaged.isAt(t, path) {
			t.Fatal("the file was replaced although it could not be set aside")
		}
		must(t, os.Chmod(dir, 0o700))
		save()
	}

	copies := copiesOf(t, path)
	for _, s := range protected {
		found := false
		for _, at := range copies {
			found = found || s.isAt(t, at)
		}
		if !found {
			t.Errorf("%s is lost; the copies are %v", s.info.Name(), copies)
		}
	}
	if mode := snapshotOf(t, path).info.Mode(); mode != 0o600 {
		t.Errorf("the new file has mode %v, want 0600", mode)
	}
	c.Start(t, dir)
	if got := copiesOf(t, path); len(got) != len(protected) {
		t.Errorf("after a restart the copies are %v, want %d", got, len(protected))
	}
}

func copiesOf(t *testing.T, path string) []string {
	t.Helper()
	copies, err := filepath.Glob(path + ".[cv]*")
	must(t, err)
	return copies
}

// snapshot identifies a file and its content, whatever its name.
type snapshot struct {
	info fs.FileInfo
	data []byte
}

func snapshotOf(t *testing.T, path string) snapshot {
	t.Helper()
	info, err := os.Lstat(path)
	must(t, err)
	s := snapshot{info: info}
	if info.Mode() == 0o600 {
		s.data, err = os.ReadFile(path)
		must(t, err)
	}
	return s
}

func (s snapshot) isAt(t *testing.T, path string) bool {
	t.Helper()
	now := snapshotOf(t, path)
	return os.SameFile(s.info, now.info) && s.info.Mode() == now.info.Mode() && bytes.Equal(s.data, now.data)
}

// enforcePermissions makes file permissions apply to the calling goroutine even if the test runs as root.
func enforcePermissions(t *testing.T) {
	t.Helper()
	runtime.LockOSThread() // never unlocked, so the thread exits with the test
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var capabilities [2]unix.CapUserData
	must(t, unix.Capget(&header, &capabilities[0]))
	capabilities[0].Effective &^= 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH
	must(t, unix.Capset(&header, &capabilities[0]))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
