package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/flock"
)

const (
	// lockTimeout bounds the wait for another writer.
	lockTimeout = 5 * time.Second
	// lockRetry is the time between attempts, since flock has no timeout.
	lockRetry = 10 * time.Millisecond
)

// ErrLocked means that another agent holds a lock.
var ErrLocked = flock.ErrLocked

// openLock creates the directory and opens a lock file in it, or the directory itself if name is empty.
func openLock(dir, name string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if name == "" {
		return os.Open(dir)
	}
	return os.OpenFile(filepath.Join(dir, name), os.O_CREATE|os.O_RDWR, 0o600)
}

// acquire waits for a lock. Closing the returned file releases the lock, and so does the exit of the process.
func acquire(dir, name string, timeout time.Duration) (*os.File, error) {
	lock, err := openLock(dir, name)
	if err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(timeout); ; time.Sleep(lockRetry) {
		err := flock.Try(lock)
		if err == nil {
			return lock, nil
		}
		if !errors.Is(err, ErrLocked) || !time.Now().Before(deadline) {
			_ = lock.Close()
			return nil, fmt.Errorf("cannot lock %s: %w", lock.Name(), err)
		}
	}
}
