//go:build linux

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/uninstallguard"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/host/mountinfo"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

// pinsName is the subdirectory, next to the admin socket, at which the DaemonSet mounts the pinned eBPF objects. It
// must match daemonset/components/redirect.
const pinsName = "bpf"

// Uninstall removes everything that agents with this configuration leave on the node: the eBPF programs and maps for
// redirection and strict mode that are pinned in pins, sockets, locks and state files. It returns the removed paths in
// order. It keeps the ADS socket's directory, because pods have it mounted and will find a later agent's socket there.
// The redirection cursor stays in it, so that a later agent does not reuse their sidecars' numbers.
//
// Unless force is set, Uninstall removes nothing and returns a [*socket.InUseError] if an agent is running. It returns
// a [*UsageError] for an invalid path. It is idempotent.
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
	// A running agent may hold different locks: it may use another ADS socket with the same admin socket, or be waiting
	// for a handover. So check all sockets first.
	if !force {
		for _, path := range sockets {
			if err := socket.CheckFree(path); err != nil {
				return nil, err
			}
		}
	}
	adminDir, lock := filepath.Dir(paths.Admin), paths.Lock(paths.ADS)
	_, noLock := os.Lstat(lock) // if socket.Lock creates the file, do not report its removal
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
	// Remove the locks last, because they guard everything above.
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

// UninstallHost runs [Uninstall] on the host from inside a container that has the host's /proc mounted at proc. It also
// removes the ADS socket's directory, unless a sidecar runs or containers have it mounted; mounted is their number. It
// requires the same capabilities as [redirect.MountFS].
func UninstallHost(c Config, pins string, force bool, proc string, sidecarUID uint32) (removed []string, mounted int, err error) {
	err = redirect.InMountNamespace(filepath.Join(proc, "1/ns/mnt"), func() (err error) {
		if removed, err = Uninstall(c, pins, force); err != nil {
			return err
		}
		dir := filepath.Dir(c.ADSSocket)
		if mounted, err = countMounts("/proc", dir); err != nil || mounted > 0 {
			return err
		}
		gone, err := redirect.RemoveCursor(dir, sidecarUID)
		removed = append(removed, gone...)
		if err != nil {
			return err
		}
		gone, err = removeEmptyDir(dir)
		removed = append(removed, gone...)
		return err
	})
	return removed, mounted, err
}

// countMounts returns the number of containers that mount a host directory, excluding this process and the host.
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
		pid, err := strconv.Atoi(p.Name())
		if err != nil {
			continue // not a process
		}
		process := filepath.Join(proc, p.Name())
		namespace, err := os.Readlink(filepath.Join(process, "ns/mnt"))
		if err != nil || seen[namespace] {
			continue // it has exited, or its namespace was counted
		}
		seen[namespace] = true
		mounts, err := mountinfo.OfProcess(proc, pid)
		if _, hasExited := errors.AsType[*fs.PathError](err); hasExited {
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("failed to read the mounts of process %d: %w", pid, err)
		}
		for _, m := range mounts {
			// Only stat directories with a matching name, because others may be on an unresponsive network file system.
			if filepath.Base(m.Root) != filepath.Base(dir) {
				continue
			}
			if got, err := os.Stat(filepath.Join(process, "root", m.MountPoint)); err == nil && os.SameFile(want, got) {
				n++
				break
			}
		}
	}
	return n, nil
}

// removeEmptyDir removes a directory if it is empty and not a mount point.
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

// guardUninstall makes helm uninstall fail while pods depend on the agents.
func (a *Agent) guardUninstall(ctx context.Context) {
	if a.config.PodName == "" { // the chart did not start this agent
		return
	}
	guard := uninstallguard.Guard{
		Namespace: a.config.LeaseNamespace,
		IsElected: a.writer.IsElected,
		Pod:       a.store.WithUID,
		Logger:    a.log,
	}
	config, err := a.config.restConfig()
	if err == nil {
		guard.API, err = kubeclient.New(config)
	}
	if err != nil {
		a.log.Warn("failed to start the uninstall check", "error", err)
		return
	}
	defer guard.API.Close()
	guard.Run(ctx)
}
