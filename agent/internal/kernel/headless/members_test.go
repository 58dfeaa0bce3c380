package headless_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/headless"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

var cart = nodecache.Name{Namespace: "shop", Name: "cart"}

func numberOf(to netip.AddrPort) (netip.Addr, bool) {
	b := to.Addr().As4()
	return netip.AddrFrom4([4]byte{127, 1, b[2], b[3]}), true
}

func member(pod int) redirection.Member {
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(pod >> 8), byte(pod)}), 50051)
	return redirection.Member{Addr: addr, Port: 80, Pod: fmt.Sprint(pod)}
}

func update(ms *headless.Members, isBalanced bool, pods ...int) {
	h := &redirection.Headless{IsBalanced: isBalanced}
	for _, pod := range pods {
		h.Members = append(h.Members, member(pod))
	}
	ms.Update(map[nodecache.Name]*redirection.Headless{cart: h}, false)
	ms.SetNumbers(numberOf)
}

func checkChange(t *testing.T, ms *headless.Members, want ...string) {
	t.Helper()
	h, hasChanged := ms.TakeChanges()[cart]
	var got []string
	if h != nil {
		for _, m := range h.Members {
			got = append(got, m.Pod)
		}
	}
	if !hasChanged || !slices.Equal(got, want) {
		t.Errorf("changed: %t, with the pods %v; want %v", hasChanged, got, want)
	}
}

func TestDepartedMembersLastWhileTheyAreUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ms headless.Members
		update(&ms, true, 1, 2)
		update(&ms, true, 3)
		checkChange(t, &ms, "1", "2", "3")
		used, _ := numberOf(member(2).Addr)
		for range 60 {
			time.Sleep(time.Minute)
			ms.Expire(map[netip.Addr]bool{used: true})
		}
		checkChange(t, &ms, "2", "3")

		update(&ms, false)
		checkChange(t, &ms, "2", "3")
		time.Sleep(time.Hour)
		ms.Expire(nil)
		checkChange(t, &ms)
	})
}

func TestMembersOutliveTheirService(t *testing.T) {
	var ms headless.Members
	deleted := map[nodecache.Name]*redirection.Headless{cart: nil}
	always := func(nodecache.Name) bool { return true }
	update(&ms, true, 1)
	ms.Update(deleted, false)
	checkChange(t, &ms, "1")

	update(&ms, true, 2)
	ms.ForgetDeleted(always)
	checkChange(t, &ms, "1", "2")

	ms.Update(deleted, false)
	ms.ForgetDeleted(always)
	checkChange(t, &ms)
}

func TestDepartedMembersAreLimited(t *testing.T) {
	var ms headless.Members
	for first := 0; first < 10_000; first += 1000 {
		var pods []int
		for i := range 1000 {
			pods = append(pods, first+i)
		}
		update(&ms, true, pods...)
	}
	if n := len(ms.Departed()); n != 4096 {
		t.Errorf("%d members have departed", n)
	}
}

func save(t *testing.T, ms *headless.Members, dir string) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	ms.Keep(ctx, dir, slog.New(slog.DiscardHandler))
}

func TestNextAgentKeepsTheMembersOfItsSeries(t *testing.T) {
	var before headless.Members
	before.SetSeries(7)
	update(&before, true, 1)
	dir := t.TempDir()
	save(t, &before, dir)
	for series, want := range map[uint32][]string{7: {"1", "2"}, 8: {"2"}} {
		var after headless.Members
		if err := after.Load(dir); err != nil {
			t.Fatal(err)
		}
		after.SetSeries(series)
		update(&after, true, 2)
		checkChange(t, &after, want...)
	}
}

func TestStateFile(t *testing.T) {
	statedirtest.Component{
		Name: statedir.HeadlessMembers,
		Valid: []byte(`{"version":1,"series":7,"headlessServices":[{"namespace":"shop","name":"cart","balanced":true,` +
			`"members":[{"address":"10.0.0.1:50051","port":80,"pod":"1","number":"127.1.0.1"}]}]}`),
		Newer: []byte(`{"version":2,"headlessServices":{}}`),
		Start: func(t *testing.T, dir string) func() {
			var ms headless.Members
			_ = ms.Load(dir) // the file may be damaged
			pod := 1
			return func() {
				pod++
				update(&ms, true, pod)
				save(t, &ms, dir)
			}
		},
	}.Run(t)
}

func TestAddrsHasCurrentAndDepartedMembers(t *testing.T) {
	var ms headless.Members
	update(&ms, true, 1)
	update(&ms, true, 2)
	if got := ms.Addrs(); len(got) != 2 || !got[member(1).Addr.Addr()] || !got[member(2).Addr.Addr()] {
		t.Errorf("got %v, want the addresses of pods 1 and 2", got)
	}
}
