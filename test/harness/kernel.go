package harness

import (
	"fmt"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

// KernelAtLeast reports whether the running kernel has the given version or a later one.
func KernelAtLeast(major, minor int) bool {
	var hasMajor, hasMinor int
	_, _ = fmt.Sscanf(cgroup.Kernel(), "%d.%d", &hasMajor, &hasMinor)
	return hasMajor > major || hasMajor == major && hasMinor >= minor
}
