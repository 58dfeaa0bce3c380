// Package statedir owns the agent's state directory (--state-dir). Other packages define what the files contain.
//
//   - A write is atomic and durable: a temporary file is synced and renamed, and then the directory is synced.
//   - An unreadable file, or a file of another format version, is never overwritten. Every write first checks the
//     existing file and renames such a file. If that fails, so does the write.
//   - Two agents share the directory during an upgrade. Writers exclude each other with flock; readers need no lock.
//   - Only the owner can read the files.
package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Name is the name of a state file.
type Name string

// The state files.
const (
	Checkpoint        Name = "checkpoint"
	Calls             Name = "calls.json"
	CallHistory       Name = "call-history"
	ClientCertificate Name = "client-tls.pem"
	ClientTokens      Name = "client-tokens.json"
	ControllerOutage  Name = "controller-outage.json"
	DetectedPorts     Name = "detected-ports.json"
	HeadlessMembers   Name = "headless-services.json"
	KeptPods          Name = "kept-pods.json"
	RefusedObjects    Name = "refused-objects.json"
)

// files has an entry for every state file. The names of locks are shared with released versions.
var files = map[Name]struct {
	title     string        // for logs
	writeLock string        // held during each write; empty: the directory itself is locked
	ownerLock string        // see [File.TryOwn]
	asideTTL  time.Duration // how long set-aside copies are kept; 0: until uninstall
}{
	Checkpoint:        {title: "the checkpoint", writeLock: "checkpoint.lock", asideTTL: 7 * 24 * time.Hour},
	Calls:             {title: "the file of call totals", ownerLock: "calls.lock"},
	CallHistory:       {title: "the call history"},
	ClientCertificate: {title: "the stored certificate"},
	ClientTokens:      {title: "the file of accepted tokens"},
	ControllerOutage:  {title: "the record of the controller outage"},
	DetectedPorts:     {title: "the file of detected ports"},
	HeadlessMembers:   {title: "the file of headless Services"},
	KeptPods:          {title: "the file of kept pods"},
	RefusedObjects:    {title: "the file of refused objects"},
}

// MaxSize is the size of the largest file that is read, in bytes.
const MaxSize = 256 << 20

// abandonedAfter is the age at which a temporary file that no lock protects no longer has a live writer.
const abandonedAfter = time.Hour

// temporary returns the name of the file that the holder of the write lock writes.
func (n Name) temporary() string { return string(n) + ".tmp" }

// isUnlockedTemporary reports whether entry is a temporary file of a released version that wrote without a lock.
func (n Name) isUnlockedTemporary(entry string) bool {
	return strings.HasPrefix(entry, "."+string(n)+".")
}

// owns reports whether a directory entry is the file, or one of its locks, temporary files or set-aside copies.
func (n Name) owns(entry string) bool {
	return entry == string(n) || entry == files[n].ownerLock ||
		strings.HasPrefix(entry, string(n)+".") || n.isUnlockedTemporary(entry)
}

// Prepare creates the directory, and removes the temporary files that killed agents left. It returns an error if the
// directory is not writable.
func Prepare(dir string) error {
	lock, err := openLock(dir, files[Checkpoint].writeLock)
	if err != nil {
		return err
	}
	removeLeftovers(dir)
	return lock.Close()
}

// removeLeftovers removes abandoned temporary files and expired copies. If that fails, a later write tries again.
func removeLeftovers(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		for name, file := range files {
			if name.isUnlockedTemporary(entry.Name()) && isOlder(path, abandonedAfter) {
				_ = os.Remove(path)
			}
			isTemporary := entry.Name() == name.temporary()
			if !isTemporary && (file.asideTTL == 0 || !name.isAside(entry.Name())) {
				continue
			}
			// Whoever holds the lock may be writing the temporary file, or setting a file aside.
			if lock, err := acquire(dir, file.writeLock, 0); err == nil {
				if isTemporary || isOlder(path, file.asideTTL) {
					_ = os.Remove(path)
				}
				_ = lock.Close()
			}
		}
	}
}

func isOlder(path string, age time.Duration) bool {
	info, err := os.Lstat(path)
	return err == nil && time.Since(info.ModTime()) > age
}

// Remove removes a state file with its locks, temporary files and set-aside copies, and returns their paths. It
// continues after an error.
func Remove(dir string, name Name) (removed []string, err error) { return remove(dir, name.owns) }

// RemoveAll is [Remove] for all state files. The directory and any other files in it stay.
func RemoveAll(dir string) (removed []string, err error) {
	return remove(dir, func(entry string) bool {
		for name := range files {
			if name.owns(entry) {
				return true
			}
		}
		return false
	})
}

func remove(dir string, matches func(entry string) bool) (removed []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if !matches(entry.Name()) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		if failed := os.Remove(path); failed == nil {
			removed = append(removed, path)
		} else if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return removed, err
}
