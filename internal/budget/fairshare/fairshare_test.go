package fairshare_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

// An entry such as a1 belongs to the tenant a.
func tenantOf(entry string) string { return entry[:1] }

func TestHistoriesEvictFromTheMajorityOrElseTheOldest(t *testing.T) {
	const limit = 4
	for added, want := range map[string]string{
		"a1 a2 a3 a4 a5 a6":       "a3 a4 a5 a6",
		"s1 s2 a1 a2 a3 a4 a5":    "s1 s2 a4 a5",
		"a1 a2 a3 a4 s1":          "a2 a3 a4 s1",
		"b1 c1 d1 e1 a1 a2 a3 a4": "d1 e1 a3 a4",
	} {
		var log fairshare.Log[string]
		ages := map[string]int{}
		for i, entry := range strings.Fields(added) {
			log.Add(tenantOf(entry), entry, limit)
			ages[entry] = i
			fairshare.TrimMap(ages, limit, tenantOf, func(a, b int) int { return a - b })
		}
		var kept []string
		for i := range log.Len() {
			kept = append(kept, *log.At(i))
			delete(ages, *log.At(i))
		}
		if got := strings.Join(kept, " "); got != want || len(ages) > 0 {
			t.Errorf("of %s, the log keeps %s, and only the map keeps %v; want %s", added, got, ages, want)
		}
	}
}

func TestTrimmedReplicasAgreeInAnyOrder(t *testing.T) {
	random := testseed.Rand(1, 0)
	tenantOf := func(n int) string { return string("aaaaabbc"[n%8]) }
	trim := func(entries []int) []int {
		slices.Sort(entries)
		evicted := fairshare.Trim(entries, 10, tenantOf)
		return slices.DeleteFunc(entries, func(n int) bool { return slices.Contains(evicted, n) })
	}
	for range 200 {
		all := random.Perm(100)[:5+random.IntN(30)]
		var replica []int
		for _, n := range all {
			replica = trim(append(replica, n))
		}
		if want := trim(slices.Clone(all)); !slices.Equal(replica, want) {
			t.Fatalf("adding %v one by one leaves %v, want %v", all, replica, want)
		}
	}
}

func TestWaitingTenantsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, served := fairshare.NewSemaphore(1), make(chan string, 10)
		abandoned, cancel := context.WithCancel(t.Context())
		for _, entry := range strings.Fields("a1 a2 x1 a3 a4 s1") {
			ctx := t.Context()
			if entry == "x1" {
				ctx = abandoned
			}
			go func() {
				if s.Acquire(ctx, tenantOf(entry)) == nil {
					served <- entry
				}
			}()
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		var order []string
		for range 5 {
			order = append(order, <-served)
			s.Release()
		}
		if got := strings.Join(order, " "); got != "a1 a2 s1 a3 a4" {
			t.Errorf("served %s", got)
		}
		if err := s.Acquire(abandoned, "x"); err != nil {
			t.Errorf("the slot was not freed: %v", err)
		}
	})
}
