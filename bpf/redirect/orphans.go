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
	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// sidecarProcess is the name of a sidecar's process.
const sidecarProcess = "envoy"

// keepFallback attaches the connect programs that are pinned in dir to the cgroups of the running sidecars. A sidecar
// without an agent needs them to reach the original destination of its open connections. The programs redirect nothing
// there, because the sidecar's UID is exempt. They have no pins, so the kernel frees them with the last of these containers.
//
// It requires CAP_SYS_ADMIN, and finds only the processes in /proc. The programs of a later installation run after
// these, and get the connections to their own numbers, which continue after these; see cursorFile.
func keepFallback(dir string) error {
	uids, err := keepPlaintextSidecars(dir)
	if err != nil {
		return err
	}
	suffixes := findSidecarCgroups(uids)
	if len(suffixes) == 0 {
		return nil
	}
	connect4, connect6 := filepath.Join(dir, redirectProgConnect4), filepath.Join(dir, redirectProgConnect6)
	cgroups, err := cgroupsBelow(connect4)
	if err != nil {
		return err
	}
	sidecars := slices.DeleteFunc(cgroups, func(path string) bool {
		return !slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(path, suffix) })
	})
	return errors.Join(
		attachToCgroups(connect4, ebpf.AttachCGroupInet4Connect, sidecars),
		attachToCgroups(connect6, ebpf.AttachCGroupInet6Connect, sidecars),
	)
}

// keepPlaintextSidecars makes the programs ignore the sidecars with mTLS, and returns the UIDs of the others. An mTLS
// sidecar never falls back. The programs would give its inbound connections a loopback source, which nothing would hide.
func keepPlaintextSidecars(dir string) (uids map[uint32]bool, err error) {
	pods, err := ebpf.LoadPinnedMap(filepath.Join(dir, redirectMapPods), nil)
	if err != nil {
		return nil, err
	}
	defer pods.Close()
	tlsPods, err := ebpf.LoadPinnedMap(filepath.Join(dir, redirectMapTlsPods), nil)
	if err != nil {
		return nil, err
	}
	defer tlsPods.Close()

	var cookie uint64
	var tls redirectTlsPod
	withTLS := tlsPods.Iterate()
	for withTLS.Next(&cookie, &tls) {
		if err := deleteKey(pods, cookie); err != nil {
			return nil, err
		}
	}
	uids = map[uint32]bool{}
	var uid uint32
	others := pods.Iterate()
	for others.Next(&cookie, &uid) {
		uids[uid] = true
	}
	return uids, errors.Join(withTLS.Err(), others.Err())
}

// findSidecarCgroups returns the ends of the cgroup paths of the sidecars that have one of the UIDs. The kernel omits the
// rest of a path if this process has its own cgroup namespace.
func findSidecarCgroups(uids map[uint32]bool) (suffixes []string) {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		status := filepath.Join(process, "status")
		if readField(status, "Name:") != sidecarProcess {
			continue
		}
		var uid uint32
		if _, err := fmt.Sscan(readField(status, "Uid:"), &uid); err != nil || !uids[uid] {
			continue
		}
		if path := filepath.Clean(readField(filepath.Join(process, "cgroup"), "0::")); len(path) > 1 {
			suffixes = append(suffixes, path) // Clean has removed each leading "/.."
		}
	}
	return suffixes
}

// readField returns the rest of a file's line that has the prefix. It is empty if the file's process has exited.
func readField(path, prefix string) string {
	text, _ := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// attachToCgroups attaches the program of a pinned link to each of the cgroups.
func attachToCgroups(pin string, at ebpf.AttachType, dirs []string) error {
	l, err := link.LoadPinnedLink(pin, nil)
	if err != nil {
		return err
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return err
	}
	program, err := ebpf.NewProgramFromID(info.Program)
	if err != nil {
		return err
	}
	defer program.Close()
	for _, dir := range dirs {
		err = errors.Join(err, attachWithoutLink(program, at, dir))
	}
	return err
}

// cgroupsBelow returns the directories of all descendants of a pinned link's cgroup.
func cgroupsBelow(pin string) (dirs []string, err error) {
	l, err := link.LoadPinnedLink(pin, nil)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		return nil, err
	}
	for _, m := range mounts {
		if !m.IsV2 {
			continue
		}
		for _, dir := range append(descendants(m.Point), m.Point) {
			if cgroup.Attached(l, dir) == nil {
				return descendants(dir), nil
			}
		}
	}
	return nil, fmt.Errorf("the cgroup of the pods is not mounted: %w", fs.ErrNotExist)
}

func descendants(dir string) (all []string) {
	for _, child := range cgroupfs.Children(dir) {
		all = append(all, child)
		all = append(all, descendants(child)...)
	}
	return all
}

// attachWithoutLink attaches a program for as long as the cgroup exists.
func attachWithoutLink(program *ebpf.Program, at ebpf.AttachType, dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return link.RawAttachProgram(link.RawAttachProgramOptions{
		Target:  int(f.Fd()),
		Program: program,
		Attach:  at,
		Flags:   unix.BPF_F_ALLOW_MULTI,
	})
}
