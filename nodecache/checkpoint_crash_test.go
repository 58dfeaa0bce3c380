//go:build integration

package nodecache_test

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestKilledWriterLeavesAWholeFile(t *testing.T) {
	kills := 200
	if testing.Short() {
		kills = 20
	}
	s := newState(t)
	s.save(nodecache.SavedPods{Line: "c", Version: 1, Data: []byte("1")})
	aside, last := 0, uint64(0)
	for range kills {
		var errs strings.Builder
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), crashDir+"="+s.Dir)
		child.Stderr = &errs
		out, err := child.StdoutPipe()
		must(t, err)
		must(t, child.Start())
		// Kill the child at an arbitrary point after it has started writing.
		if _, err := out.Read(make([]byte, 1)); err != nil {
			t.Fatalf("the child writes nothing: %v %s", err, errs.String())
		}
		time.Sleep(time.Duration(rand.IntN(4000)) * time.Microsecond)
		must(t, child.Process.Kill())
		_ = child.Wait()

		got := s.load()
		n := strconv.FormatUint(got.Pods.Version, 10)
		if got.Pods.Version < last || len(got.Infos) != crashOwners || string(got.Pods.Data) != n {
			t.Fatalf("%d owners, pods %q, of state %s after %d", len(got.Infos), got.Pods.Data, n, last)
		}
		for _, in := range got.Infos {
			if in.Name != n || in.Info.Ports[0].Files[0].Value() != in.Key.UID+" of "+n {
				t.Fatalf("owner %+v in state %s", in, n)
			}
		}
		last = got.Pods.Version
	}
	if s.log.Len() > 0 {
		t.Errorf("logged %s", s.log)
	}
	for _, name := range s.files() {
		if strings.Contains(name, "corrupt") {
			aside++
		}
	}
	if aside > 0 {
		t.Errorf("%d files were set aside", aside)
	}
	s.save(nodecache.SavedPods{}) // the lock is free
}
