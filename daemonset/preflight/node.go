package preflight

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"golang.org/x/sys/unix"
)

// Machine checks the machine on which it runs. In an agent's pod that is the node: the pod has the
// network and the kernel of the node.
func Machine(ctx context.Context, r *Report, root, adsSocket string) {
	r.Node, _ = os.Hostname()
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		r.add("node: kernel", Unknown, err.Error(), "")
	} else {
		r.checkKernel("node: kernel", unix.ByteSliceToString(u.Release[:]))
	}

	switch text, err := os.ReadFile(filepath.Join(root, "sys/fs/selinux/enforce")); {
	case err != nil:
		r.add("node: SELinux", Good, "not there, or not to be seen from here", "")
	case strings.TrimSpace(string(text)) == "1":
		r.add("node: SELinux", Note, "enforcing",
			"containers may be kept from the sockets below /run/fingerpost: calls fail with permission denied until the policy lets container_t connect there; set agent.seLinuxType=spc_t, or agents may be denied BPF or the maps of their predecessors")
	default:
		r.add("node: SELinux", Good, "permissive", "")
	}

	switch text, err := os.ReadFile(filepath.Join(root, "proc/sys/net/ipv6/conf/all/disable_ipv6")); {
	case err != nil || strings.TrimSpace(string(text)) != "0":
		r.add("node: IPv6", Note, "off", "pods are reached by IPv4 alone")
	default:
		r.add("node: IPv6", Good, "on", "")
	}

	r.checkBPF(root)
	r.checkPlugin(root)

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var d net.Dialer
	if conn, err := d.DialContext(ctx, "unix", adsSocket); err != nil {
		r.add("node: agent", Note, fmt.Sprintf("no agent answers at %s: %v", adsSocket, err), "its pods wait for their configuration; ignore this if the machine is no node")
	} else {
		conn.Close()
		r.add("node: agent", Good, "answers at "+adsSocket, "")
	}
}

// kernelPart is a part of the agent that needs a recent kernel.
type kernelPart struct {
	major, minor int
	part         string
}

// See the changelogs of Linux, and docs.ebpf.io for the attach types.
var (
	resetKernel    = kernelPart{5, 8, "reset"}
	observeKernel  = kernelPart{5, 9, "observe"}
	redirectKernel = kernelPart{5, 14, "redirect"}
	cgroupKernel   = kernelPart{5, 15, "caller identity without a host route per pod"}
	kernelParts    = []kernelPart{resetKernel, observeKernel, redirectKernel, cgroupKernel, {5, 15, "strict mode"}}
)

// isAtLeast compares a release of Linux with a version. known is false if the release cannot be read.
func isAtLeast(release string, major, minor int) (is, known bool) {
	var hasMajor, hasMinor int
	if _, err := fmt.Sscanf(strings.TrimLeftFunc(release, unicode.IsSpace), "%d.%d", &hasMajor, &hasMinor); err != nil {
		return false, false
	}
	return hasMajor > major || hasMajor == major && hasMinor >= minor, true
}

// checkKernel reports the parts for which a release of Linux is too old.
func (r *Report) checkKernel(about, release string) {
	var off []string
	for _, p := range kernelParts {
		switch has, known := isAtLeast(release, p.major, p.minor); {
		case !known:
			r.add(about, Unknown, release, "")
			return
		case !has:
			off = append(off, fmt.Sprintf("%s, from %d.%d", p.part, p.major, p.minor))
		}
	}
	const guess = " (a guess from the version; the rows of running agents show what they loaded)"
	if len(off) == 0 {
		r.add(about, Good, release+": new enough"+guess, "")
		return
	}
	r.add(about, Note, release, "too old for "+strings.Join(off, "; ")+guess)
}
