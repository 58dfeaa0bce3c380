package nodecache_test

import (
	"fmt"
	"os"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache"
)

// crashDir is the environment variable with the directory to which a child of the crash test
// writes.
const crashDir = "FINGERPOST_TEST_CRASH_DIR"

// crashOwners is the number of owners in each checkpoint of the crash test.
const crashOwners = 100

// crashWriter saves checkpoints in a loop until it is killed. Every entry carries its checkpoint's sequence number.
func crashWriter(dir string) {
	c := &nodecache.Checkpoint{Dir: dir}
	last, err := c.Load()
	for n := last.Pods.Version + 1; err == nil; n++ {
		var infos []nodecache.SavedInfo
		for i := range crashOwners {
			in := savedInfo(fmt.Sprint(i), int(n), "pkg.A")
			in.Name = fmt.Sprint(n)
			in.Info.Ports[0].Files = []unique.Handle[string]{unique.Make(fmt.Sprintf("%d of %d", i, n))}
			infos = append(infos, in)
		}
		if err = c.Save(nodecache.Saved{Infos: infos, Pods: nodecache.SavedPods{Line: "c", Version: n, Data: fmt.Append(nil, n)}}); err == nil && n == last.Pods.Version+1 {
			fmt.Println("saved")
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
