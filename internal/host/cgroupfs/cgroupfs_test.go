package cgroupfs

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/host/mountinfo"
)

func TestMounts(t *testing.T) {
	for name, test := range map[string]struct {
		text string
		want []Mount
	}{
		"cgroup v2": {
			"31 23 0:27 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n",
			[]Mount{{Point: "/sys/fs/cgroup", IsV2: true}},
		},
		"hybrid": {
			"30 23 0:26 / /cg ro - tmpfs tmpfs ro\n" +
				"31 30 0:27 / /cg/unified rw shared:9 - cgroup2 cgroup2 rw\n" +
				"32 30 0:28 / /cg/cpuset rw shared:10 - cgroup cgroup rw,cpuset\n" +
				"33 30 0:29 / /cg/cpu,cpuacct rw shared:11 - cgroup cgroup rw,cpu,cpuacct\n",
			[]Mount{{Point: "/cg/unified", IsV2: true}, {Point: "/cg/cpuset"}, {Point: "/cg/cpu,cpuacct", HasCPU: true}},
		},
		"several": {
			"31 23 0:27 / /sys/fs/cgroup ro master:2 shared:3 - cgroup2 cgroup2 rw\n" +
				"40 23 0:27 /kubepods.slice /host/cg rw - cgroup2 cgroup rw\n",
			[]Mount{{Point: "/sys/fs/cgroup", IsV2: true}, {Point: "/host/cg", IsV2: true}},
		},
		"no optional fields":    {"31 23 0:27 / /cg rw - cgroup2 none rw\n", []Mount{{Point: "/cg", IsV2: true}}},
		"spaces in its name":    {`31 23 0:27 / /a\040b\134c rw - cgroup2 none rw`, []Mount{{Point: `/a b\c`, IsV2: true}}},
		"a device of that name": {"31 23 8:1 / /mnt rw - ext4 cgroup2 rw\n", nil},
		"nothing":               {"", nil},
	} {
		proc := t.TempDir()
		if err := os.Mkdir(filepath.Join(proc, "1"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(proc, "1", "mountinfo"), []byte(test.text), 0o644); err != nil {
			t.Fatal(err)
		}
		all, err := mountinfo.OfProcess(proc, 1)
		if got := cgroupMounts(all); err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, %v, want %v", name, got, err, test.want)
		}
	}
}
