package budget

import (
	"testing"
	"testing/fstest"
)

func TestScaleIsCappedOnlyWithoutAMemoryLimit(t *testing.T) {
	const (
		v1         = "5:cpu,cpuacct:/other\n4:memory:/pod/agent\n0::/\n"
		v1Max      = "9223372036854771712\n"
		large      = 8 << 30
		largeLimit = "8589934592\n"
	)
	for _, c := range []struct {
		name, memberships, file, content string
		reported, want                   int64
	}{
		{"no limit", "0::/\n", "memory.max", "max\n", large, DefaultMemory},
		{"no limit on a small node", "0::/\n", "memory.max", "max\n", 512 << 20, 512 << 20},
		{"limit", "0::/\n", "memory.max", largeLimit, large, large},
		{"host's cgroup namespace", "0::/pod/agent\n", "pod/agent/memory.max", "max\n", large, DefaultMemory},
		{"v1 without a limit", v1, "memory/memory.limit_in_bytes", v1Max, large, DefaultMemory},
		{"v1 with a limit", v1, "memory/memory.limit_in_bytes", largeLimit, large, large},
		{"v1 with the host's mount", v1, "memory/pod/agent/memory.limit_in_bytes", v1Max, large, DefaultMemory},
		{"no memory controller", "0::/\n", "cpu.max", "max\n", large, large},
	} {
		root := fstest.MapFS{
			"proc/self/cgroup":        {Data: []byte(c.memberships)},
			"sys/fs/cgroup/" + c.file: {Data: []byte(c.content)},
		}
		if got := scaledMemory(c.reported/10*9, lacksMemoryLimit(root)); got != c.want {
			t.Errorf("%s: got %d MiB, want %d", c.name, got>>20, c.want>>20)
		}
	}
}
