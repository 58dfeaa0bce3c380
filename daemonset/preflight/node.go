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
)

// Machine checks the local machine. In an agent pod this checks the node, whose network and kernel the pod shares.
func Machine(ctx context.Context, r *Report, root, adsSocket string) {
	r.Node, _ = os.Hostname()
	if release, err := kernelRelease(); err != nil {
		r.add("node: kernel", Unknown, err.Error(), "")
	} else {
		r.checkKernel("node: kernel", release)
	}

	switch text, err := os.ReadFile(filepath.Join(root, "sys/fs/selinux/enforce")); {
	case err != nil:
		r.add("node: SELinux", Good, "disabled or not visible", "")
	case strings.TrimSpace(string(text)) == "1":
		r.add("node: SELinux", Note, "enforcing",
			"calls may fail with permission denied until the policy allows container_t to connect to the sockets in /run/fingerpost; also set agent.seLinuxType=spc_t so that agents can use BPF and open the previous agent's maps")
	default:
		r.add("node: SELinux", Good, "permissive", "")
	}

	switch text, err := os.ReadFile(filepath.Join(root, "proc/sys/net/ipv6/conf/all/disable_ipv6")); {
	case err != nil || strings.TrimSpace(string(text)) != "0":
		r.add("node: IPv6", Note, "off", "pods are reachable only over IPv4")
	default:
		r.add("node: IPv6", Good, "on", "")
	}

	r.checkBPF(root)
	r.checkPlugin(root)

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var d net.Dialer
	if conn, err := d.DialContext(ctx, "unix", adsSocket); err != nil {
		r.add("node: agent", Note, fmt.Sprintf("failed to connect to the agent at %s: %v", adsSocket, err), "pods on this node cannot get their configuration; ignore this if the machine is not a node")
	} else {
		conn.Close()
		r.add("node: agent", Good, "listening on "+adsSocket, "")
	}
}

// kernelRequirement is the minimum Linux version for an agent component.
type kernelRequirement struct {
	major, minor int
	component    string
}

// The versions come from the Linux changelogs, and from docs.ebpf.io for attach types.
var (
	resetKernel        = kernelRequirement{5, 8, "reset"}
	observeKernel      = kernelRequirement{5, 9, "observe"}
	redirectKernel     = kernelRequirement{5, 14, "redirect"}
	cgroupKernel       = kernelRequirement{5, 15, "caller identity without a host route per pod"}
	kernelRequirements = []kernelRequirement{resetKernel, observeKernel, redirectKernel, cgroupKernel, {5, 15, "strict mode"}}
)

// isAtLeast reports whether a Linux release is at least major.minor. known is false if the release cannot be parsed.
func isAtLeast(release string, major, minor int) (is, known bool) {
	var hasMajor, hasMinor int
	if _, err := fmt.Sscanf(strings.TrimLeftFunc(release, unicode.IsSpace), "%d.%d", &hasMajor, &hasMinor); err != nil {
		return false, false
	}
	return hasMajor > major || hasMajor == major && hasMinor >= minor, true
}

// checkKernel reports the components that a Linux release is too old for.
func (r *Report) checkKernel(about, release string) {
	var off []string
	for _, p := range kernelRequirements {
		switch has, known := isAtLeast(release, p.major, p.minor); {
		case !known:
			r.inform(about, fmt.Sprintf("cannot parse the version %q", release), "running agents report what they have loaded")
			return
		case !has:
			off = append(off, fmt.Sprintf("%s (requires %d.%d)", p.component, p.major, p.minor))
		}
	}
	const caveat = " (estimated from the version; running agents report what they actually loaded)"
	if len(off) == 0 {
		r.add(about, Good, release+": supported"+caveat, "")
		return
	}
	r.add(about, Note, release, "too old for "+strings.Join(off, "; ")+caveat)
}
