package identity

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

//go:generate go -C ../../tools/bpf run . ../../bpf/identity program cgroup.c -no-global-types -type lineage

// cgroupKernel is the first kernel that accepts a unix stream socket in a socket map.
const cgroupKernel = "Linux 5.15"

// socketCgroup identifies the caller's pod by the cgroup of the accepted socket.
type socketCgroup struct {
	// Set by openSocketCgroup, read-only.
	podsDir string // the cgroup of all pods
	objects programObjects
	ownUIDs []string // the UIDs in the name of this process's pod cgroup; empty outside of a pod

	// mu guards the single entry of the Subject map, and the results while the program writes them.
	mu sync.Mutex
}

// openSocketCgroup returns an error if the method is unavailable on this node. An empty podsDir is auto-detected.
func openSocketCgroup(podsDir string) (_ *socketCgroup, err error) {
	if err := cgroup.Capable(); err != nil {
		return nil, err
	}
	if podsDir == "" {
		if podsDir, err = cgroup.Find(); err != nil {
			return nil, err
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(podsDir, &fs); err != nil || fs.Type != unix.CGROUP2_SUPER_MAGIC {
		return nil, fmt.Errorf("%s is not a cgroup2 directory", podsDir)
	}
	s := &socketCgroup{podsDir: podsDir}
	if err := loadProgramObjects(&s.objects, nil); err != nil {
		return nil, cgroup.NotLoaded(err, cgroupKernel)
	}
	own, err := s.ownLineage()
	if err != nil {
		s.close()
		return nil, fmt.Errorf("failed to read the cgroup of a Unix socket (requires %s): %w", cgroupKernel, err)
	}
	if s.ownUIDs, err = podUIDsBelow(podsDir, own); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// ownLineage returns the lineage of a socket of this process, which also shows that the method works.
func (s *socketCgroup) ownLineage() ([]uint64, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	return s.lineage(pair[0])
}

func (s *socketCgroup) close() { _ = s.objects.Close() }

// authenticate returns an error if the socket's cgroup cannot be read. A malicious caller can provoke this, so the
// error must not cause a fallback to another method.
func (s *socketCgroup) authenticate(c syscall.Conn, pods Pods) (result, error) {
	var ids []uint64
	err := withDescriptor(c, func(fd int) (err error) {
		ids, err = s.lineage(fd)
		return err
	})
	if err != nil {
		return result{}, err
	}
	uids, err := podUIDsBelow(s.podsDir, ids)
	if err != nil {
		return notFound("%v", err), nil
	}
	r := podOfCgroup(uids, pods)
	r.outsidePods = len(uids) == 0
	r.ownPod = len(uids) > 0 && slices.Equal(uids, s.ownUIDs)
	return r, nil
}

// lineage returns the IDs of a socket's cgroup and its ancestors.
//
// The result is cached in socket storage. A socket is therefore in the socket map only once, for a few microseconds and
// before the server reads from it. This matters because the kernel handles reads differently for sockets in such a map.
func (s *socketCgroup) lineage(fd int) ([]uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var l programLineage
	err := s.objects.Lineages.Lookup(int32(fd), &l)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		if err := s.objects.Subject.Put(uint32(0), uint32(fd)); err != nil {
			return nil, err
		}
		const ethernetHeader = 14 // BPF_PROG_TEST_RUN requires a packet
		_, err = s.objects.ReadCgroup.Run(&ebpf.RunOptions{Data: make([]byte, ethernetHeader)})
		// The kernel has removed the entry if the caller has shut the connection down.
		_ = s.objects.Subject.Delete(uint32(0))
		err = cmp.Or(err, s.objects.Lineages.Lookup(int32(fd), &l))
	}
	return l.Ids[:], err
}

// podUIDsBelow walks down from dir through the cgroups with the given IDs and returns the UIDs in the first pod cgroup
// name. The kubelet created that cgroup. Names below it are ignored, because a pod can choose them.
func podUIDsBelow(dir string, ids []uint64) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		// The ID of a cgroup is the inode number of its directory, and is never reused.
		var st unix.Stat_t
		child := filepath.Join(dir, e.Name())
		if !e.IsDir() || unix.Lstat(child, &st) != nil || !slices.Contains(ids, st.Ino) {
			continue
		}
		if uids := uidsIn("0::" + e.Name()); len(uids) > 0 {
			return uids, nil
		}
		return podUIDsBelow(child, ids)
	}
	return nil, nil
}

// confirm authenticates a caller whose socket is in a pod's cgroup. The network namespace must belong to the same pod,
// because redirection and strict mode apply to the namespace.
//
// Most mismatches resolve once Pods learns of a new pod or its address, so they are reported as pending.
func confirm(byNetNS, byCgroup result) Caller {
	pod := byCgroup.pod
	isPod := func(p Pod) bool { return p.UID == pod.UID }
	switch {
	case pod == nil:
		return unauthenticated(true, "%s", byCgroup.reason)
	case pod.HostNetwork:
		return unauthenticated(false, "the process belongs to pod %s, which uses the host's network, "+
			"but it connected from another network namespace", pod)
	case byNetNS.pod != nil && isPod(*byNetNS.pod):
		return Caller{Pod: *pod, Method: NetNS}
	case slices.ContainsFunc(byNetNS.claims, isPod):
		return Caller{Pod: *pod, Method: Cgroup}
	}
	caller := unauthenticated(true, "the process belongs to pod %s, "+
		"but its network namespace does not have the IP address that the kubelet reported for that pod", pod)
	caller.ProcessOf = pod
	return caller
}
