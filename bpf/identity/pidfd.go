package identity

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// soPeerPIDFD is SO_PEERPIDFD (Linux 6.5, <asm-generic/socket.h>).
const soPeerPIDFD = 77

// pidfd finds the caller's pod by the cgroup of the caller's process.
type pidfd struct {
	// readCgroups returns /proc/PID/cgroup.
	readCgroups func(pid int) ([]byte, error)
}

// openPIDFD returns an error if the method does not work here.
func openPIDFD() (*pidfd, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	fd, err := unix.GetsockoptInt(pair[0], unix.SOL_SOCKET, soPeerPIDFD)
	switch {
	case errors.Is(err, unix.ENOPROTOOPT):
		return nil, errors.New("the kernel is older than Linux 6.5 (no SO_PEERPIDFD)")
	case err != nil:
		return nil, fmt.Errorf("SO_PEERPIDFD: %w", err)
	}
	defer unix.Close(fd)
	pid, err := pidOf(fd)
	switch {
	case err != nil:
		return nil, err
	case pid <= 0:
		return nil, errors.New("/proc is of another pid namespace")
	case pid == 1:
		return nil, errors.New("this process is the first of a pid namespace of its own, where processes of other pods cannot be told (hostPID)")
	}
	return &pidfd{func(pid int) ([]byte, error) { return os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) }}, nil
}

func (p *pidfd) authenticate(c syscall.Conn, pods Pods) result {
	fd := -1
	err := withDescriptor(c, func(s int) (err error) {
		fd, err = unix.GetsockoptInt(s, unix.SOL_SOCKET, soPeerPIDFD)
		return err
	})
	if err != nil {
		return notFound("the kernel does not name the process: %v", err)
	}
	defer unix.Close(fd)
	const ended = "the process has ended"
	pid, err := pidOf(fd)
	switch {
	case err != nil:
		return notFound("%v", err)
	case pid < 0:
		return notFound(ended)
	case pid == 0:
		return notFound("the process is not in the pid namespace of this one (hostPID)")
	}
	text, err := p.readCgroups(pid)
	// Another process can get the PID only after this one has ended.
	if hasEnded(fd) {
		return notFound(ended)
	}
	if err != nil {
		return notFound("%v", err)
	}
	return podOfCgroup(uidsIn(string(text)), pods)
}

// podOfCgroup returns the pod of a process, given the UIDs in the names of its cgroups.
func podOfCgroup(uids []string, pods Pods) result {
	switch {
	case len(uids) == 0:
		return notFound("the process is in no pod's cgroup")
	case len(uids) > 1:
		return notFound("the process is in cgroups of several pods (UIDs %s, %s)", uids[0], uids[1])
	case !strings.Contains(uids[0], "-"):
		// The kubelet uses a hash as the UID of a static pod. The API server has another one.
		return notFound("the cgroup is of a static pod, which it does not name")
	}
	pod, ok := pods.WithUID(uids[0])
	if !ok {
		return result{uid: uids[0], pending: true, reason: fmt.Sprintf("no pod of this node with the cgroup's UID %s is known", uids[0])}
	}
	return result{uid: uids[0], pod: &pod}
}

// pidOf returns the PID of a pidfd's process in the PID namespace of /proc: 0
// if the process is not in the namespace, -1 if it has ended (proc_pid_fdinfo(5)).
func pidOf(fd int) (int, error) {
	text, err := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(fd))
	if err != nil {
		return 0, err
	}
	for line := range bytes.Lines(text) {
		if value, ok := bytes.CutPrefix(line, []byte("Pid:")); ok {
			return strconv.Atoi(string(bytes.TrimSpace(value)))
		}
	}
	return 0, errors.New("/proc/self/fdinfo does not say which process a pidfd is of")
}

// hasEnded reports whether a pidfd's process has ended.
func hasEnded(fd int) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return n != 0 || err != nil
}

// podUID matches the name of a pod's cgroup, with either cgroup driver: "pod" and the UID. The
// systemd driver writes "_" for "-", and puts the names of the slices above in front. The UID of
// a static pod is a hash without dashes.
//
//	/kubepods/burstable/pod<uid>/<container>
//	/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<uid>.slice/cri-containerd-<container>.scope
//	/system.slice/containerd.service/kubepods-pod<uid>.slice:cri-containerd:<container>
var podUID = regexp.MustCompile(`(?:^|[/:-])pod([0-9a-f]{8}[-_][0-9a-f]{4}[-_][0-9a-f]{4}[-_][0-9a-f]{4}[-_][0-9a-f]{12}|[0-9a-f]{32})(?:\.slice)?(?:[/:]|$)`)

// uidsIn returns the UIDs of pods in the lines of /proc/PID/cgroup, each once, with dashes. A
// process can create cgroups with any name below its own, but cannot leave those above. So a
// process with several UIDs is not authenticated.
func uidsIn(text string) []string {
	var uids []string
	for line := range strings.Lines(text) {
		// hierarchy-ID:controllers:path (cgroups(7)); the path may contain colons.
		parts := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(parts) < 3 {
			continue
		}
		for rest := parts[2]; ; {
			m := podUID.FindStringSubmatchIndex(rest)
			if m == nil {
				break
			}
			uid := strings.ReplaceAll(rest[m[2]:m[3]], "_", "-")
			if !slices.Contains(uids, uid) {
				uids = append(uids, uid)
			}
			rest = rest[m[3]:] // the separator may begin the next match
		}
	}
	return uids
}
