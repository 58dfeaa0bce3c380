package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/statedir"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

// pinsName is where the DaemonSet mounts the pins of redirection, in the directory of the
// admin socket. daemonset/components/redirect has the same name.
const pinsName = "bpf"

// Uninstall removes from the node what agents with the configuration leave there: the
// programs and maps of redirection and strict mode that are pinned in pins, sockets, locks and the
// state files. It returns what it removed, in order. The directory of the ADS socket stays:
// pods have it mounted, and find there the socket of a later agent.
//
// Unless force is set, a running agent is a [*socket.InUseError], and nothing is removed. A
// [*UsageError] says that a path is invalid. Uninstall can be called again.
func Uninstall(c Config, pins string, force bool) (removed []string, err error) {
	if err := c.checkSockets(); err != nil {
		return nil, err
	}
	add := func(paths []string, failed error) {
		removed = append(removed, paths...)
		err = errors.Join(err, failed)
	}
	paths := c.sockets()
	sockets := append([]string{paths.ADS, paths.Unknown, paths.Admin, paths.Request()}, admin.ProcessSockets(paths.Admin)...)
	// An agent may serve with other locks: one of another ADS socket beside the same admin
	// socket, or one that waits for a handover. So all sockets are checked first.
	if !force {
		for _, path := range sockets {
			if err := socket.CheckFree(path); err != nil {
				return nil, err
			}
		}
	}
	adminDir, lock := filepath.Dir(paths.Admin), paths.Lock(paths.ADS)
	_, noLock := os.Lstat(lock) // then socket.Lock makes the file, and it is not reported
	if _, err := os.Stat(adminDir); err == nil && !force {
		locked, err := socket.Lock(lock, paths.ADS)
		if err != nil {
			return nil, err
		}
		defer locked.Close()
	}
	add(redirect.Uninstall(pins, force))
	add(redirect.UnmountPins(filepath.Join(adminDir, pinsName)))
	for _, path := range sockets {
		add(socket.Remove(path, force))
	}
	if c.StateDir != "" {
		add(statedir.RemoveAll(c.StateDir))
		add(removeEmptyDir(c.StateDir))
	}
	// Last, since the lock guards all of the above.
	for _, path := range []string{paths.Lock(paths.Admin), lock} {
		switch failed := os.Remove(path); {
		case failed == nil && (path != lock || noLock == nil):
			add([]string{path}, nil)
		case failed == nil:
		case !errors.Is(failed, fs.ErrNotExist):
			add(nil, failed)
		}
	}
	if adminDir != filepath.Dir(paths.ADS) {
		add(removeEmptyDir(adminDir))
	}
	return removed, err
}

// UninstallHost is [Uninstall] for the host of a container, which shows the host's processes in the directory proc.
// It also removes the directory of the ADS socket, unless containers have it mounted. It returns their number. It
// needs the capabilities of [redirect.MountFS].
func UninstallHost(c Config, pins string, force bool, proc string) (removed []string, mounted int, err error) {
	err = redirect.InMountNamespace(filepath.Join(proc, "1/ns/mnt"), func() (err error) {
		if removed, err = Uninstall(c, pins, force); err != nil {
			return err
		}
		dir := filepath.Dir(c.ADSSocket)
		if mounted, err = countMounts("/proc", dir); err != nil || mounted > 0 {
			return err
		}
		gone, err := removeEmptyDir(dir)
		removed = append(removed, gone...)
		return err
	})
	return removed, mounted, err
}

// countMounts returns how many containers have a directory of the host mounted. This process and the host
// themselves do not count.
func countMounts(proc, dir string) (n int, err error) {
	want, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	processes, err := os.ReadDir(proc)
	if err != nil {
		return 0, err
	}
	seen := map[string]bool{}
	for _, name := range []string{"self", "1"} {
		if namespace, err := os.Readlink(filepath.Join(proc, name, "ns/mnt")); err == nil {
			seen[namespace] = true
		}
	}
	for _, p := range processes {
		process := filepath.Join(proc, p.Name())
		namespace, err := os.Readlink(filepath.Join(process, "ns/mnt"))
		if err != nil || seen[namespace] {
			continue // not a process, or it has ended
		}
		seen[namespace] = true
		mounts, _ := os.ReadFile(filepath.Join(process, "mountinfo")) // empty if the process has ended
		for line := range strings.Lines(string(mounts)) {
			// proc_pid_mountinfo(5): the fourth field is the directory within its file system, the fifth where it
			// is mounted. Only directories of the same name are looked at: others may be on a server that hangs.
			fields := strings.Fields(line)
			if len(fields) < 5 || filepath.Base(fields[3]) != filepath.Base(dir) {
				continue
			}
			if got, err := os.Stat(filepath.Join(process, "root", fields[4])); err == nil && os.SameFile(want, got) {
				n++
				break
			}
		}
	}
	return n, nil
}

// removeEmptyDir removes a directory that is empty and no mount point.
func removeEmptyDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(entries) > 0:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("uninstall: %w", err)
	}
	if os.Remove(dir) != nil {
		return nil, nil // a mount point
	}
	return []string{dir}, nil
}
