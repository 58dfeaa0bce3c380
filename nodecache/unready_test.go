package nodecache_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestAnAddressBelongsToTheNewestRunningPod(t *testing.T) {
	d, addr := nodecache.New(nodecache.Options{}), netip.MustParseAddr("10.0.0.1")
	common := &nodecache.Common{Namespace: "prod", Owner: nodecache.OwnerKey{UID: "db"}}
	set := func(uid string, state nodecache.PodState, reason string) func() {
		created := time.Unix(int64(uid[0]), 0)
		return func() {
			d.UpsertPod(&nodecache.Pod{UID: uid, Name: uid, Common: common, Addr: addr, Created: created, State: state, Reason: reason})
		}
	}
	for _, step := range []struct {
		what    string
		do      func()
		want    string
		unready int
	}{
		{"starting", set("a", nodecache.Absent, nodecache.ReasonNotReady), "a", 1},
		{"ready", set("a", nodecache.Serving, ""), "a", 0},
		{"draining", set("a", nodecache.Draining, ""), "a", 0},
		{"a new pod has the address", set("b", nodecache.Absent, nodecache.ReasonNotReady), "b", 1},
		{"the old pod turns unready", set("a", nodecache.Absent, nodecache.ReasonTerminating), "b", 2},
		{"the new pod has failed", set("b", nodecache.Absent, "has failed"), "a", 1},
		{"the old pod is deleted", func() { d.RemovePod("a") }, "", 0},
	} {
		step.do()
		got := ""
		if pod, ok := d.PodViewAt(addr); ok {
			got = pod.UID
		}
		if unready := len(d.UnreadyPods(common.Owner)); got != step.want || unready != step.unready {
			t.Errorf("%s: pod %q has the address, and %d are unready; want %q and %d", step.what, got, unready, step.want, step.unready)
		}
	}
}
