package process

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/notify"
)

// While the source loads pods from a checkpoint, nearly all allocations stay live, and the garbage collector would scan
// them a dozen times. So GOGC is raised to resumeGCPercent, but for at most resumeTimeout: after that, an API server
// that rejected the checkpoint is sent a list request, whose allocations are mostly garbage.
const (
	resumeGCPercent = 400
	resumeTimeout   = 500 * time.Millisecond
)

// RaiseGCPercent raises GOGC until restore is called, or for resumeTimeout.
func RaiseGCPercent() (restore func()) {
	before := debug.SetGCPercent(resumeGCPercent)
	restore = sync.OnceFunc(func() { debug.SetGCPercent(before) })
	if before < 0 || before >= resumeGCPercent { // set by the user
		restore()
		return restore
	}
	time.AfterFunc(resumeTimeout, restore)
	return restore
}

// HalveGCPercentWhile halves GOGC whenever loaded is set, until ctx is done. The garbage collector lets the heap grow in
// proportion to what is live, so clients that fill their budget would otherwise cost much more than that budget.
func HalveGCPercentWhile(ctx context.Context, loaded *notify.Flag) {
	usual := gcPercent()
	if usual < 0 { // the user has turned the collector off
		return
	}
	for ctx.Err() == nil && loaded.Wait(ctx) {
		debug.SetGCPercent(usual / 2)
		loaded.WaitUnset(ctx)
		runtime.GC() // or the usual percentage would apply to a heap size that still includes the clients' memory
		debug.SetGCPercent(usual)
	}
}

func gcPercent() int {
	samples := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64())
}

// ReleaseMemory returns memory that was only needed at startup to the OS. The initial list allocates much more than is
// retained, and the runtime would release it late because the heap stops growing.
func ReleaseMemory(log *slog.Logger) {
	debug.FreeOSMemory()
	if err := unmapBinary(); err != nil {
		log.Debug("failed to unmap the binary's pages", "error", err)
	}
}

// unmapBinary drops the resident pages of the executable. Most are only needed for package initialization, and the
// kernel faults the others back in from the page cache.
func unmapBinary() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	f, err := os.Open("/proc/self/smaps")
	if err != nil {
		return err
	}
	defer f.Close()
	var begin, end uintptr // the current mapping, if it belongs to the executable
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		line := lines.Text()
		var from, to uintptr
		var mode string
		if n, _ := fmt.Sscanf(line, "%x-%x %s", &from, &to, &mode); n == 3 {
			begin, end = 0, 0
			if strings.HasPrefix(mode, "r-") && strings.HasSuffix(line, " "+program) {
				begin, end = from, to
			}
			continue
		}
		// Skip mappings that a debugger or uprobe has modified, because the changes would be lost.
		anonymous, _ := strings.CutPrefix(line, "Anonymous:")
		if begin == 0 || strings.TrimSpace(anonymous) != "0 kB" {
			continue
		}
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, begin, end-begin, unix.MADV_DONTNEED); errno != 0 {
			return errno
		}
		begin = 0
	}
	return lines.Err()
}
