package redirect

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

// pinnedMaps are the maps that outlive the process. Map layouts must not change, so
// that agents of different releases can replace each other.
var pinnedMaps = []string{
	redirectMapPods, redirectMapNumbers, redirectMapCursor, redirectMapDestinations, redirectMapCounters,
	redirectMapConnections, redirectMapTlsPods,
	redirectMapRules, redirectMapSidecars,
	redirectMapDirectSockets, redirectMapOwnAddresses,
	redirectMapDetectedPorts,
	redirectMapAttempts, redirectMapFailures, redirectMapFailureShares,
}

// hooks lists the programs in attach order. The getpeername and reset programs must be in place before any connection
// is redirected.
var hooks = []struct {
	name   string
	kind   ebpf.ProgramType
	attach ebpf.AttachType
}{
	{redirectProgReset, ebpf.SockOps, ebpf.AttachCGroupSockOps},
	{redirectProgGetpeername4, ebpf.CGroupSockAddr, ebpf.AttachCgroupInet4GetPeername},
	{redirectProgGetpeername6, ebpf.CGroupSockAddr, ebpf.AttachCgroupInet6GetPeername},
	{redirectProgHopPeer4, ebpf.CGroupSockAddr, ebpf.AttachCgroupInet4GetPeername},
	{redirectProgHopPeer6, ebpf.CGroupSockAddr, ebpf.AttachCgroupInet6GetPeername},
	{redirectProgConnect4, ebpf.CGroupSockAddr, ebpf.AttachCGroupInet4Connect},
	{redirectProgConnect6, ebpf.CGroupSockAddr, ebpf.AttachCGroupInet6Connect},
}

// nextSuffix marks a temporary pin that is about to be renamed. The bpf file system does not allow dots in names.
const nextSuffix = "_next"

// pins is the locked pin directory. Only this process writes to it.
type pins struct {
	dir  string
	lock *os.File
}

// openPins creates the directory if necessary and locks it.
func openPins(dir string) (*pins, error) {
	dir = filepath.Clean(dir)
	if err := checkBPFFS(dir); err != nil {
		return nil, err
	}
	switch err := os.Mkdir(dir, 0o700); {
	case err == nil, errors.Is(err, os.ErrExist):
	case errors.Is(err, unix.EROFS):
		return nil, unavailable(ReadOnlyBPFFS, "%w", err)
	default:
		return nil, unavailable(NoBPFFS, "%w", err)
	}
	switch err := unix.Access(dir, unix.W_OK); {
	case errors.Is(err, unix.EACCES):
		return nil, unavailable(Denied, "cannot write to %s: %w", dir, err)
	case err != nil:
		return nil, unavailable(ReadOnlyBPFFS, "%q: %w", dir, err)
	}
	p := &pins{dir: dir}
	var err error
	if p.lock, err = lockDir(dir); err != nil {
		return nil, err
	}
	// Remove temporary pins left by a process that exited before renaming them.
	entries, err := os.ReadDir(dir)
	if err != nil {
		p.close()
		return nil, unavailable(NoBPFFS, "%w", err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), nextSuffix) {
			if err := os.Remove(p.path(e.Name())); err != nil {
				p.close()
				return nil, unavailable(Garbage, "%w", err)
			}
		}
	}
	return p, nil
}

// checkBPFFS returns an error unless dir, which need not exist, is inside a bpf file system. The root is rejected
// because other software shares it. A bind-mounted pin directory is accepted.
func checkBPFFS(dir string) error {
	const rootInode = 1
	var on unix.Statfs_t
	var at unix.Stat_t
	if unix.Statfs(dir, &on) == nil && on.Type == unix.BPF_FS_MAGIC && unix.Stat(dir, &at) == nil && at.Ino != rootInode {
		return nil
	}
	parent := filepath.Dir(dir)
	switch err := unix.Statfs(parent, &on); {
	case err != nil:
		return unavailable(NoBPFFS, "%q: %w", parent, err)
	case on.Type != unix.BPF_FS_MAGIC:
		return unavailable(NoBPFFS, "%q is not on a bpf file system", parent)
	}
	return nil
}

// lockDir locks a directory until the returned file is closed.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, unavailable(Garbage, "%w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, unavailable(Busy, "%q is locked by another process", dir)
	}
	return f, nil
}

func (p *pins) close() { p.lock.Close() }

func (p *pins) path(name string) string { return filepath.Join(p.dir, name) }

// replace creates a pin, atomically replacing any existing pin with the same name.
func (p *pins) replace(name string, pin func(string) error) error {
	err := pin(p.path(name + nextSuffix))
	if err == nil {
		err = os.Rename(p.path(name+nextSuffix), p.path(name))
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EROFS):
		return unavailable(ReadOnlyBPFFS, "%w", err)
	case errors.Is(err, unix.EACCES):
		return unavailable(Denied, "failed to pin %s: %w", p.path(name), err)
	}
	return unavailable(NoBPFFS, "failed to pin %q: %w", p.path(name), err)
}

// maps opens the pinned maps. compatible is the subset that the programs can use unchanged. If this process may not
// open a map, the error has the reason [Denied].
func (p *pins) maps(spec *ebpf.CollectionSpec) (pinned, compatible map[string]*ebpf.Map, err error) {
	pinned, compatible = map[string]*ebpf.Map{}, map[string]*ebpf.Map{}
	defer func(opened map[string]*ebpf.Map) {
		if err != nil {
			closeAll(opened)
		}
	}(pinned)
	for _, name := range pinnedMaps {
		m, err := ebpf.LoadPinnedMap(p.path(name), nil)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case p.isDenied(name, err):
			return nil, nil, unavailable(Denied, "failed to open pinned map %s: %w", p.path(name), err)
		case err != nil:
			return nil, nil, p.garbageError(name, err)
		}
		pinned[name] = m
		if err := spec.Maps[name].Compatible(m); err == nil {
			compatible[name] = m
		} else if !errors.Is(err, ebpf.ErrMapIncompatible) {
			return nil, nil, unavailable(Kernel, "%w", err)
		}
	}
	return pinned, compatible, nil
}

// isDenied reports whether opening a pin failed for lack of access. The kernel returns the same error for a directory.
func (p *pins) isDenied(name string, err error) bool {
	if !errors.Is(err, unix.EACCES) {
		return false
	}
	info, err := os.Lstat(p.path(name))
	return err != nil || !info.IsDir()
}

func (p *pins) garbageError(name string, err error) error {
	return unavailable(Garbage, "unexpected object at pin %q: %w; run `fingerpost uninstall node` to remove %q", name, err, p.dir)
}

// copyMaps copies the entries of pinned maps to the new maps with the same names. It skips maps whose key size, value
// size or type differs, and skips the destinations and rules if their numbers were not copied.
func copyMaps(pinned, created map[string]*ebpf.Map) error {
	numbered := true
	for _, name := range pinnedMaps {
		old, m := pinned[name], created[name]
		if m == nil || name == redirectMapCounters || name == redirectMapDirectSockets {
			continue
		}
		same := old != nil && old.KeySize() == m.KeySize() && old.ValueSize() == m.ValueSize() && old.Type() == m.Type()
		if name == redirectMapNumbers {
			numbered = same
		}
		if !same || (name == redirectMapDestinations || name == redirectMapRules) && !numbered {
			continue
		}
		var key, value []byte
		it := old.Iterate()
		for it.Next(&key, &value) {
			// Entries that do not fit are dropped, so their connections are not redirected.
			if err := m.Put(key, value); err != nil && !errors.Is(err, unix.E2BIG) {
				return fmt.Errorf("map %s: %w", name, err)
			}
		}
		if err := it.Err(); err != nil {
			return fmt.Errorf("map %s: %w", name, err)
		}
	}
	return nil
}

// attach updates the programs that have a pinned link and attaches the rest. New links are pinned only after all are
// attached, so a partial failure leaves none behind.
func (r *Redirector) attach(programs map[string]*ebpf.Program) error {
	r.links = map[string]link.Link{}
	var created []string
	var stale []link.Link
	defer func() {
		for _, l := range stale {
			l.Close()
		}
	}()
	for _, h := range hooks {
		l, usable, err := r.updateProgram(h.name, programs[h.name])
		if err != nil {
			return err
		}
		if l != nil && !usable {
			stale = append(stale, l)
		}
		if !usable {
			created = append(created, h.name)
			l, err = link.AttachCgroup(link.CgroupOptions{Path: r.options.Cgroup, Program: programs[h.name], Attach: h.attach})
		}
		switch {
		case errors.Is(err, unix.EPERM):
			return unavailable(Exclusive, "%w", cgroup.NotAttached(err, r.options.Cgroup))
		case err != nil:
			return unavailable(Kernel, "%w", cgroup.NotAttached(err, r.options.Cgroup))
		}
		r.links[h.name] = l
	}
	for _, name := range created {
		if err := r.pins.replace(name, r.links[name].Pin); err != nil {
			return err
		}
	}
	for _, l := range stale {
		// ENOLINK: the cgroup was removed.
		if err := l.Detach(); err != nil && !errors.Is(err, unix.ENOLINK) {
			return unavailable(Kernel, "failed to detach from the previous cgroup: %w", err)
		}
	}
	return nil
}

// updateProgram replaces the program of a pinned link. It returns the link, or nil if there is none, and whether the
// link is usable.
func (r *Redirector) updateProgram(name string, program *ebpf.Program) (_ link.Link, usable bool, _ error) {
	l, err := link.LoadPinnedLink(r.pins.path(name), nil)
	switch {
	case errors.Is(err, fs.ErrNotExist), r.pins.isDenied(name, err):
		// The kernel detaches an inaccessible link once a new link replaces its pin.
		return nil, false, nil
	case err != nil:
		return nil, false, r.pins.garbageError(name, err)
	}
	// Update keeps succeeding for a while after the link's cgroup was removed. The link may also point to a cgroup
	// other than the configured one.
	if err = l.Update(program); err == nil {
		err = cgroup.Attached(l, r.options.Cgroup)
	}
	if err == nil {
		return l, true, nil
	}
	r.recreated++
	r.options.Log.Warn("reattaching a pinned program", "program", name, "cgroup", r.options.Cgroup, "reason", err.Error())
	return l, false, nil
}

// Pinned reports whether an earlier process may have pinned programs in dir. It also returns true if this process is
// denied access to dir.
func Pinned(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, redirectProgConnect4))
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// Uninstall detaches the programs pinned in dir ([DefaultDir] if empty), removes the directory with its contents, and
// returns the removed paths. If another process is using the directory, it returns an [Unavailable] with the reason
// [Busy], unless force is set. It is safe to retry after an error.
//
// Running sidecars keep their fallback to the original destination until they exit, if the caller has CAP_SYS_ADMIN and
// sees their processes.
func Uninstall(dir string, force bool) (removed []string, err error) {
	if dir == "" {
		dir = DefaultDir
	}
	dir = filepath.Clean(dir)
	switch _, err := os.Stat(dir); {
	case errors.Is(err, unix.ENOENT):
		return nil, nil
	case err != nil:
		return nil, err
	}
	if err := checkBPFFS(dir); err != nil {
		return nil, err
	}
	if !force {
		lock, err := lockDir(dir)
		if err != nil {
			return nil, err
		}
		defer lock.Close()
	}
	// This must not prevent the removal. A sidecar whose fallback fails makes its application reconnect directly.
	_ = keepFallback(dir)
	// Detach in reverse order, so that no connection is redirected without the getpeername programs.
	for _, h := range slices.Backward(hooks) {
		path := filepath.Join(dir, h.name)
		l, err := link.LoadPinnedLink(path, nil)
		if err != nil {
			continue // not a link; it is removed below
		}
		// A process may still hold the link, so removing the pin does not suffice.
		if err := l.Detach(); err != nil && !errors.Is(err, unix.ENOLINK) {
			l.Close()
			return removed, fmt.Errorf("failed to detach %s: %w", path, err)
		}
		l.Close()
		if err := os.Remove(path); err != nil {
			return removed, err
		}
		removed = append(removed, path)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return removed, err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if err := os.RemoveAll(path); err != nil {
			return removed, err
		}
		removed = append(removed, path)
	}
	switch err := os.Remove(dir); {
	case errors.Is(err, unix.EBUSY): // the directory is a mount point
		return removed, nil
	case err != nil:
		return removed, err
	}
	return append(removed, dir), nil
}
