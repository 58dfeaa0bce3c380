package callhistory

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// ago returns the day that is the given number of days before today.
func ago(days int) string { return (dayOf(time.Now()) - day(days)).String() }

// before returns the time that is the given number of days ago.
func before(days int) time.Time { return time.Now().Add(-time.Duration(days) * 24 * time.Hour) }

func workload(name string) callstats.Party {
	return callstats.Party{Namespace: "shop", Workload: "Deployment/" + name}
}

// fetch syncs one agent from another, and returns the total size of the messages.
func fetch(t *testing.T, to, from *History) (bytes int) {
	t.Helper()
	err := to.Fetch(func(req *peerv1.HistoryRequest) (*peerv1.HistoryResponse, error) {
		resp := from.Answer(req)
		bytes += proto.Size(req) + proto.Size(resp)
		return resp, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

// All agents converge on the first and last day of each use, regardless of the order of uses and exchanges.
func TestAgentsKnowTheSameInWhateverOrderTheyExchange(t *testing.T) {
	random := testseed.Rand(1, 2)
	for range 200 {
		agents := make([]*History, 2+random.IntN(4))
		for i := range agents {
			agents[i] = New()
		}
		type days struct{ first, last int } // before today
		want := map[string]days{}
		for range 60 {
			caller, callee, method, n := workload(fmt.Sprint("web", random.IntN(4))), workload(fmt.Sprint("cart", random.IntN(3))), fmt.Sprint("shop.v1.Cart/M", random.IntN(3)), random.IntN(90)
			agents[random.IntN(len(agents))].Use(caller, callee, method, before(n))
			key := fmt.Sprint(caller, callee, method)
			d, ok := want[key]
			if !ok {
				d = days{n, n}
			}
			want[key] = days{max(d.first, n), min(d.last, n)}
			if a, b := random.IntN(len(agents)), random.IntN(len(agents)); random.IntN(3) == 0 {
				fetch(t, agents[a], agents[b])
			}
		}
		for range agents { // around the ring, in random order
			for _, i := range random.Perm(len(agents)) {
				fetch(t, agents[i], agents[(i+1)%len(agents)])
			}
		}
		earliest := 0
		for _, d := range want {
			earliest = max(earliest, d.first)
		}
		for _, a := range agents {
			got := a.All("")
			if len(got.Uses) != len(want) || got.Since != ago(earliest) {
				t.Fatalf("%d uses since %s, want %d since %s", len(got.Uses), got.Since, len(want), ago(earliest))
			}
			for _, u := range got.Uses {
				if d := want[fmt.Sprint(u.Caller, u.Callee, u.Method)]; u.First != ago(d.first) || u.Last != ago(d.last) {
					t.Fatalf("%+v, want from %s to %s", u, ago(d.first), ago(d.last))
				}
			}
			if a.sum() != agents[0].sum() {
				t.Fatal("equal histories have different sums")
			}
		}
	}
}

func TestEqualHistoriesCostAFewBytesAndLargeOnesSomeMessages(t *testing.T) {
	a, b := New(), New()
	for i := range maxUses {
		a.addLocked(fmt.Sprintf("shop/Deployment/web%d", i/100), call{fmt.Sprintf("shop/Deployment/a-service-with-a-long-name-%d", i%50), fmt.Sprintf("shop.v1.Service%d/Method%d", i%50, i%100)}, span{earliest, earliest + 1})
	}
	if n := fetch(t, b, a); n < 2*messageSize || len(b.All("").Uses) != len(a.All("").Uses) {
		t.Errorf("%d uses in %d bytes, want %d in several messages", len(b.All("").Uses), n, len(a.All("").Uses))
	}
	if n := fetch(t, b, a); n > 32 {
		t.Errorf("equal histories cost %d bytes", n)
	}
	b.Use(workload("web1"), workload("cart"), "shop.v1.Cart/Get", before(0))
	if n := fetch(t, a, b); n > 64<<10 || a.sum() != b.sum() {
		t.Errorf("one more use costs %d bytes", n)
	}
}

func TestLongestUnusedIsForgottenBeyondTheLimits(t *testing.T) {
	h := New()
	h.Use(workload("web"), workload("cart"), "shop.v1.Cart/Old", before(9))
	h.Use(workload("app"), workload("cart"), "shop.v1.Cart/Old", before(9))
	for i := range maxUsesOfCaller + 10 { // a pod that forges reports
		h.Use(workload("web"), workload("cart"), fmt.Sprintf("shop.v1.Cart/M%d", i), before(1))
	}
	counts := map[string]int{}
	for _, u := range h.All("").Uses {
		counts[u.Caller.Workload]++
		if u.Method == "shop.v1.Cart/Old" && u.Caller == workload("web") {
			t.Error("the use that is longest ago is still there")
		}
	}
	if counts["Deployment/web"] != maxUsesOfCaller || counts["Deployment/app"] != 1 {
		t.Errorf("%v", counts)
	}
	// Bare pods have a new name each time, and must not evict other callers.
	var pods peerv1.HistoryResponse
	for i := range maxUses {
		pods.Workloads = append(pods.Workloads, &peerv1.CallingWorkload{Caller: fmt.Sprintf("shop/Pod/p%d", i), Methods: []*peerv1.CalledMethod{
			{Callee: "shop/Deployment/cart", Method: "shop.v1.Cart/Get", First: int32(dayOf(time.Now())), Last: int32(dayOf(time.Now()))},
		}})
	}
	h.merge(&pods)
	if n := len(h.All("").Uses); n != maxUses {
		t.Errorf("%d uses, want %d", n, maxUses)
	}
	if got := h.Callers(workload("cart"), func(m string) bool { return m == "shop.v1.Cart/Old" }, 30); len(got) != 1 {
		t.Errorf("callers of the old method: %v", got)
	}
}

func TestRunsOfACronJobAreOneCaller(t *testing.T) {
	h := New()
	for _, job := range []string{"Job/report-29384710", "Job/report-29384770"} {
		h.Use(callstats.Party{Namespace: "shop", Workload: job}, workload("cart"), "shop.v1.Cart/List", before(0))
	}
	if got := h.All("").Uses; len(got) != 1 || got[0].Caller.Workload != "CronJob/report" {
		t.Errorf("%+v", got)
	}
}

func TestWhatCannotBeIsIgnored(t *testing.T) {
	h := New()
	today := int32(dayOf(time.Now()))
	for _, u := range []struct {
		caller, callee, method string
		first, last            int32
	}{
		{"shop/Deployment/web", "shop/Deployment/cart", "shop.v1.Cart/Get", today + 5, today + 6}, // a clock that is ahead
		{"shop/Deployment/web", "shop/Deployment/cart", "shop.v1.Cart/Get", 3, today},             // a clock that is not set
		{"shop/Deployment/web", "shop/Deployment/cart", "shop.v1.Cart/Get", today, today - 1},
		{"shop/Deployment/web", "shop/Deployment/cart", "shop.v1.Cart/Get\n", today, today},
		{"shop/Deployment/web", "shop/Deployment/cart", "HTTP", today, today},
		{"shop/web", "shop/Deployment/cart", "shop.v1.Cart/Get", today, today},
		{"shop/Deployment/web", "", "shop.v1.Cart/Get", today, today},
		{"shop/Deployment/web", "shop/Deployment/cart", "shop.v1.Cart/" + strings.Repeat("x", maxText), today, today},
	} {
		h.merge(&peerv1.HistoryResponse{Since: 1, Workloads: []*peerv1.CallingWorkload{{Caller: u.caller, Methods: []*peerv1.CalledMethod{
			{Callee: u.callee, Method: u.method, First: u.first, Last: u.last},
		}}}})
	}
	if got := h.All(""); len(got.Uses) != 0 || got.Since != ago(0) {
		t.Errorf("%+v", got)
	}
}

// keep saves the history, as an agent does on shutdown.
func keep(h *History, dir string) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	h.Keep(ctx, dir, slog.New(slog.DiscardHandler))
}

func TestSavedFileHasWhatAllAgentsOfTheNodeKnew(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	first, second := New(), New() // a node has two agents during an upgrade
	first.Use(workload("web"), workload("cart"), "shop.v1.Cart/Get", before(9))
	second.Use(workload("web"), workload("cart"), "shop.v1.Cart/Put", before(0))
	keep(first, dir)
	keep(second, dir)
	next := New()
	if err := next.Load(dir); err != nil {
		t.Fatal(err)
	}
	if got := next.All(""); len(got.Uses) != 2 || got.Since != ago(9) || !reflect.DeepEqual(got, second.All("")) {
		t.Errorf("%+v", got)
	}
	removed, err := statedir.RemoveAll(dir)
	if left, _ := os.ReadDir(dir); err != nil || len(removed) != 1 || len(left) != 0 {
		t.Errorf("removed %v, %v; left %v", removed, err, left)
	}
}

func TestFileOfAnotherVersionIsSetAside(t *testing.T) {
	for name, test := range map[string]struct{ text, aside string }{
		"a later version": {"fingerpost call history, version 7\n\x00something new", "call-history.version-7"},
		"damaged":         {"fingerpost call history, version 1\n\xff\xff\xff", "call-history.corrupt"},
		"zeros":           {string(make([]byte, 100)), "call-history.corrupt"},
		"empty":           {"", "call-history.corrupt"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "call-history"), []byte(test.text), 0o600); err != nil {
				t.Fatal(err)
			}
			h := New()
			if err := h.Load(dir); err == nil || !strings.Contains(err.Error(), test.aside) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%v, want one line that names %s", err, test.aside)
			}
			h.Use(workload("web"), workload("cart"), "shop.v1.Cart/Get", before(0))
			keep(h, dir)
			if kept, err := os.ReadFile(filepath.Join(dir, test.aside)); err != nil || string(kept) != test.text {
				t.Errorf("%q, %v", kept, err)
			}
			if next := New(); next.Load(dir) != nil || len(next.All("").Uses) != 1 {
				t.Error("the next agent does not know what was saved")
			}
		})
	}
}

func TestUnusedMethodsAreThoseThatNobodyCalledForSoManyDays(t *testing.T) {
	h := New()
	h.Use(workload("web"), workload("cart"), "shop.v1.Cart/Get", before(0))
	h.Use(workload("web"), workload("cart"), "shop.v1.Cart/Put", before(40))
	h.Use(workload("app"), workload("cart"), "shop.v1.Cart/Put", before(31))
	h.Use(workload("app"), workload("other"), "shop.v1.Cart/Drop", before(1)) // a different callee
	port := nodecache.PortInfo{Port: 50051, State: nodecache.PortServes, Services: []nodecache.Service{
		{Name: "grpc.health.v1.Health", Methods: []string{"Check"}}, {Name: "shop.v1.Cart", Methods: []string{"Drop", "Get", "Put"}},
	}}
	owners := []*nodecache.Owner{
		{Name: "ReplicaSet/cart-1", Workload: nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"}, Info: &nodecache.Info{Ports: []nodecache.PortInfo{port}}},
		{Name: "ReplicaSet/cart-2", Workload: nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"}, Info: &nodecache.Info{Ports: []nodecache.PortInfo{port}}},
		{Name: "ReplicaSet/new-1", Workload: nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "new"}},
	}
	got := h.Unused(owners, 30)
	want := []callstats.UnusedMethod{{Callee: workload("cart"), Method: "shop.v1.Cart/Drop"}, {Callee: workload("cart"), Method: "shop.v1.Cart/Put", Last: ago(31)}}
	if got.Since != ago(40) || got.Days != 30 || !slices.Equal(got.Methods, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}
