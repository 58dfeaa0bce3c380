package callhistory

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
)

// gatewayHistory returns a history in which one workload has called 600 methods today.
func gatewayHistory() *History {
	h := New()
	for i := range 600 {
		h.Use(workload("gateway"), workload(fmt.Sprint("s", i/20)), fmt.Sprint("shop.v1.S/M", i%20), time.Now())
	}
	return h
}

// addCalls records that several workloads of a namespace have each called the same methods today.
func addCalls(h *History, namespace string, callers, methods int) {
	today := dayOf(time.Now())
	for i := range callers {
		for j := range methods {
			c := call{namespace + "/Deployment/cart", fmt.Sprint("shop.v1.Cart/M", j)}
			h.addLocked(fmt.Sprint(namespace, "/Deployment/web", i), c, span{today, today})
		}
	}
	h.trimLocked()
}

// Unused lists every method that lastCalls lacks.
func TestMethodsCalledTodayAreNotUnused(t *testing.T) {
	h, peer, restarted, dir := gatewayHistory(), New(), New(), t.TempDir()
	fetch(t, peer, h)
	keep(h, dir)
	if err := restarted.Load(dir); err != nil {
		t.Fatal(err)
	}
	for name, h := range map[string]*History{"the agent": h, "a peer": peer, "the next agent": restarted} {
		if last, _ := h.lastCalls(); len(last) != 600 {
			t.Errorf("for %s, %d of 600 methods that were called today count as never called", name, 600-len(last))
		}
	}
	if n := fetch(t, peer, h); n > 32 {
		t.Errorf("equal histories cost %d bytes", n)
	}
}

func TestAgentsWithoutEvictedCallsStayInSync(t *testing.T) {
	h, old := gatewayHistory(), New()
	err := old.Fetch(func(req *peerv1.HistoryRequest) (*peerv1.HistoryResponse, error) {
		resp := h.Answer(req)
		resp.EvictedSum, resp.Evicted = 0, nil // as if loaded from a file without that table
		return resp, nil
	})
	if err != nil || old.sum() != h.sum() {
		t.Fatalf("the histories differ; error: %v", err)
	}
	if n := fetch(t, h, old); n > 32 {
		t.Errorf("equal histories cost %d bytes", n)
	}
	if !old.Unused(nil, 30).Evicted {
		t.Error("no warning for a full history without its evicted calls")
	}
}

func TestEvictedCallsAreBoundedPerNamespaceAndInTotal(t *testing.T) {
	h, peer := gatewayHistory(), New()
	addCalls(h, "ads", 1, 2*maxEvicted)
	if last, _ := h.lastCalls(); len(last) != 600+maxUsesOfCaller+maxEvictedOfNamespace {
		t.Errorf("the history has %d methods", len(last))
	}
	for i := range 4 {
		addCalls(h, fmt.Sprint("team", i), 1, maxUsesOfCaller+maxEvictedOfNamespace)
	}
	fetch(t, peer, h)
	if h.evicted.count != maxEvicted || peer.evictedSum() != h.evictedSum() {
		t.Errorf("%d evicted calls, and %d at a peer; want %d", h.evicted.count, peer.evicted.count, maxEvicted)
	}
}

// Each eviction allocates a list of a whole table and sorts it.
func TestNewMethodsAtTheLimitShareEvictions(t *testing.T) {
	h, ads, cart, n := New(), workload("ads"), workload("cart"), 0
	use := func() {
		n++
		h.Use(ads, cart, fmt.Sprint("shop.v1.Cart/M", n), time.Now())
	}
	const runs, limit = 2 * maxUntrimmed, maxUsesOfCaller + maxEvictedOfNamespace
	for range limit {
		use()
	}
	before := measure.Allocated()
	for range runs + 1 {
		use()
	}
	after := measure.Allocated()
	if perUse := (after - before) / runs; perUse > 32<<10 {
		t.Errorf("a new method allocates %d bytes", perUse)
	}
	if held := h.uses.count + h.evicted.count; held > limit+maxUntrimmed {
		t.Errorf("the history holds %d methods", held)
	}
	if last, _ := h.lastCalls(); len(last) != limit {
		t.Errorf("a reader sees %d methods, want %d", len(last), limit)
	}
}

func TestUnusedWarnsIfRecentCallsMayBeLost(t *testing.T) {
	for name, c := range map[string]struct {
		callers, methods, daysAgo int
		want                      bool
	}{
		"below the limits":                 {2, maxUsesOfCaller - 1, 0, false},
		"one caller has too many methods":  {1, 600, 0, false},
		"there are too many callers":       {maxUses/500 + 1, 500, 0, false},
		"a namespace has too many methods": {1, 2 * maxEvictedOfNamespace, 0, true},
		"only old calls are lost":          {1, 2 * maxEvictedOfNamespace, 40, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := New()
			addCalls(h, "shop", c.callers, c.methods)
			<-time.After(time.Duration(c.daysAgo) * 24 * time.Hour)
			if got := h.Unused(nil, 30).Evicted; got != c.want {
				t.Errorf("%s: evicted is %t", name, got)
			}
		})
	}
}

func TestJobsOutrankWorkloadsThatStoppedCallingLongAgo(t *testing.T) {
	const today = 1000
	for age, keepsJob := range map[day]bool{30: false, 365: true} {
		uses := newTable(maxUses, 2)
		for i := range maxUses {
			uses.add(fmt.Sprint("shop/Deployment/web-", i), call{}, span{today - age, today - age})
		}
		uses.add("shop/Job/migrate", call{}, span{today, today})
		uses.trim()
		if got := uses.callers["shop/Job/migrate"] != nil; got != keepsJob || uses.mayHaveEvicted(today-7) == keepsJob {
			t.Errorf("with calls from %d days ago: kept the Job: %t, warns: %t", age, got, uses.mayHaveEvicted(today-7))
		}
	}
}

func TestFloodOfOneNamespaceEvictsOnlyItsOwnUses(t *testing.T) {
	const today = 1000
	uses := newTable(100, 2)
	uses.add("shop/CronJob/yearly", call{}, span{today - 300, today - 300})
	for i := range 200 {
		uses.add(fmt.Sprint("ads/Deployment/web-", i), call{}, span{today, today})
	}
	uses.trim()
	isKept, warns := uses.callers["shop/CronJob/yearly"] != nil, uses.mayHaveEvicted(today-7)
	if !isKept || uses.count != 100 || !warns {
		t.Errorf("%d uses; kept the other namespace's: %t, warns: %t", uses.count, isKept, warns)
	}
}
