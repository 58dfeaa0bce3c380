package budget

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// minUnlimited is below the value by which cgroup v1 means no limit, which depends on the page size.
const minUnlimited = 1 << 62

var processLacksMemoryLimit = sync.OnceValue(func() bool { return lacksMemoryLimit(os.DirFS("/")) })

// lacksMemoryLimit reports whether the process's cgroup is known to have no memory limit. root is the root directory.
func lacksMemoryLimit(root fs.FS) bool {
	memberships, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return false
	}
	mount, file, cgroup := "sys/fs/cgroup", "memory.max", ""
	for line := range strings.Lines(string(memberships)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // hierarchy, controllers, path
		if len(fields) < 3 {
			continue
		}
		if slices.Contains(strings.Split(fields[1], ","), "memory") {
			mount, file, cgroup = "sys/fs/cgroup/memory", "memory.limit_in_bytes", fields[2]
			break
		}
		if fields[1] == "" {
			cgroup = fields[2]
		}
	}
	// A runtime may mount only the container's own cgroup, although the path starts at the host's root.
	for _, dir := range []string{path.Join(mount, cgroup), mount} {
		content, err := fs.ReadFile(root, path.Join(dir, file))
		if err != nil {
			continue
		}
		text := strings.TrimSpace(string(content))
		limit, err := strconv.ParseUint(text, 10, 64)
		return text == "max" || err == nil && limit >= minUnlimited
	}
	return false
}
