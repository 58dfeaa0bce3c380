package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/tools"
)

// MaxClusters is the maximum number of processes on this machine that have API servers. Further processes wait.
var MaxClusters = 4 * runtime.NumCPU()

var (
	// starting limits the API servers that are not ready yet. Each keeps a CPU busy.
	starting = slots{name: "apiserver-starting", count: runtime.NumCPU()}
	// running is taken once for all API servers of a process. With a slot per server, tests that need a second server
	// could wait for each other forever.
	running = sharedSlot{slots: slots{name: "apiserver-running", count: MaxClusters}}
)

// slots is a semaphore for all processes that share the tools directory. Each slot is a file lock, which the kernel
// releases if its process dies.
type slots struct {
	name  string
	count int
}

// acquire waits for a slot.
func (s slots) acquire() (release func(), err error) {
	// Only the first in the queue polls, so that newcomers do not overtake it.
	leaveQueue, err := lockFile(s.name+"-queue", unix.LOCK_EX)
	if err != nil {
		return nil, err
	}
	defer leaveQueue()
	for {
		for i := range s.count {
			release, err := lockFile(fmt.Sprint(s.name, "-", i), unix.LOCK_EX|unix.LOCK_NB)
			if !errors.Is(err, unix.EWOULDBLOCK) {
				return release, err
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func lockFile(name string, how int) (unlock func(), err error) {
	dir, err := tools.Dir()
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(dir, "."+name+".lock"), os.O_CREATE|os.O_RDONLY, 0o644)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(file.Fd()), how); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", file.Name(), err), file.Close())
	}
	return func() { _ = file.Close() }, nil
}

// sharedSlot is one slot that this process holds while it has any user.
type sharedSlot struct {
	slots slots

	mu      sync.Mutex
	users   int
	release func()
}

// acquire waits for the slot, unless this process has it. The returned function is idempotent.
func (s *sharedSlot) acquire() (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users == 0 {
		if s.release, err = s.slots.acquire(); err != nil {
			return nil, err
		}
	}
	s.users++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.users--
		if s.users == 0 {
			s.release()
		}
	}), nil
}
