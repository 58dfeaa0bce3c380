// Package mountinfo lists mounts with their real paths. Package procfs leaves the kernel's escapes in them.
package mountinfo

import (
	"fmt"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// unescape reverses the octal escapes of proc_pid_mountinfo(5).
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// OfProcess returns the mounts of a process. proc is the mount point of procfs.
func OfProcess(proc string, pid int) ([]*procfs.MountInfo, error) {
	fs, err := procfs.NewFS(proc)
	if err != nil {
		return nil, err
	}
	mounts, err := fs.GetProcMounts(pid)
	if err != nil {
		return nil, err
	}
	for _, m := range mounts {
		m.Root = unescape.Replace(m.Root)
		m.MountPoint = unescape.Replace(m.MountPoint)
	}
	return mounts, nil
}

// OfThread returns the mounts of the calling thread, which may have entered another mount namespace.
func OfThread() ([]*procfs.MountInfo, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// gettid(2) would be wrong if /proc belongs to another PID namespace.
	link, err := os.Readlink("/proc/thread-self")
	if err != nil {
		return nil, err
	}
	thread, err := strconv.Atoi(path.Base(link))
	if err != nil {
		return nil, fmt.Errorf("invalid link /proc/thread-self: %w", err)
	}
	return OfProcess(path.Join("/proc", path.Dir(link)), thread)
}
