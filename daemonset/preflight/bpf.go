package preflight

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"
)

// checkBPF checks the prerequisites of the redirect and observe components, other than the kernel version.
func (r *Report) checkBPF(root string) {
	mounts, err := mountedTypes(root)
	switch {
	case err != nil:
		r.add("node: cgroup2", Unknown, err.Error(), "")
	case !mounts["cgroup2"]:
		r.add("node: cgroup2", Note, "not mounted or not visible", "the redirect and observe components will be off; nothing else is affected")
	default:
		r.add("node: cgroup2", Good, "mounted", "")
	}
	switch {
	case err != nil:
	case !mounts["bpf"]:
		r.add("node: bpf file system", Note, "not mounted or not visible",
			"required for redirection; the agent's init container mount-bpffs mounts it")
	default:
		r.add("node: bpf file system", Good, "mounted", "")
	}

	if err := bpfPermitted(); err != nil {
		r.add("node: BPF", Note, err.Error(), "in an agent pod, this turns off redirect and observe: enable those components and use a seccomp profile that allows the bpf system call (the default profile on CRI-O and OpenShift does not)")
	} else {
		r.add("node: BPF", Good, "eBPF programs can be loaded", "")
	}
	r.checkAppArmor(root)
}

// mountedTypes returns the types of the file systems that this process sees.
func mountedTypes(root string) (map[string]bool, error) {
	proc, err := procfs.NewFS(filepath.Join(root, "proc"))
	if err != nil {
		return nil, err
	}
	mounts, err := proc.GetMounts()
	if err != nil {
		return nil, err
	}
	types := map[string]bool{}
	for _, m := range mounts {
		types[m.FSType] = true
	}
	return types, nil
}

// checkAppArmor checks the AppArmor profile of this process, which in an agent pod is also the agent's profile.
func (r *Report) checkAppArmor(root string) {
	const about = "node: AppArmor"
	enabled, err := os.ReadFile(filepath.Join(root, "sys/module/apparmor/parameters/enabled"))
	if err != nil || strings.TrimSpace(string(enabled)) != "Y" {
		r.add(about, Good, "off", "")
		return
	}
	text, err := os.ReadFile(filepath.Join(root, "proc/self/attr/apparmor/current"))
	if err != nil { // before Linux 5.8
		text, err = os.ReadFile(filepath.Join(root, "proc/self/attr/current"))
	}
	profile := strings.TrimSpace(strings.TrimRight(string(text), "\x00"))
	switch {
	case err != nil:
		r.add(about, Unknown, err.Error(), "")
	case profile == "unconfined":
		r.add(about, Good, "on; this process is unconfined", "")
	default:
		r.add(about, Note, "on, with profile "+profile, "in an agent pod, this turns off redirection because containerd's default profile denies writes to the bpf file system: set appArmorProfile.type: Unconfined, as the redirect component does")
	}
}
