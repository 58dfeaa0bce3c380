//go:build integration

package resources_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// keep is how long discovered services are retained after the last pod is gone.
const keep = time.Minute

// history simulates a workload's rollouts with a real directory and compiler, and a model of both.
type history struct {
	*world
	dir *nodecache.Directory
	sub *nodecache.Subscription
	at  map[xds.ID]*xds.Resource // each name's first published resource

	revisions []*rev // the oldest first
	pods      int
	log       []string
}

// rev is a revision of the workload. All of its pods have one port that is marked as gRPC.
type rev struct {
	key  nodecache.OwnerKey
	r    nodecache.Reservation
	pods []*nodecache.Pod
	// answer is the discovery result, or nil if discovery has not run, failed or was denied.
	answer []string
	failed bool
	denied bool      // reflection was denied
	gone   time.Time // when the last pod was removed
}

var programs = [][]string{{"pkg.A"}, {"pkg.A", "pkg.B"}, {"pkg.B"}, {}}

func newHistory(t *testing.T) *history {
	h := &history{world: newWorld(t), dir: nodecache.New(nodecache.Options{Keep: keep}), at: map[xds.ID]*xds.Resource{}}
	h.sub = h.dir.Subscribe()
	return h
}

func (h *history) record(format string, args ...any) {
	h.log = append(h.log, fmt.Sprintf(format, args...))
}

// startRevision adds a new revision.
func (h *history) startRevision() *rev {
	n := len(h.revisions) + 1
	r := &rev{key: nodecache.OwnerKey{UID: fmt.Sprint("rs", n), Revision: fmt.Sprint(n)}}
	h.revisions = append(h.revisions, r)
	h.addPod(r)
	return r
}

// addPod adds a pod to a revision.
func (h *history) addPod(r *rev) *nodecache.Pod {
	h.pods++
	addr := netip.AddrFrom4([4]byte{10, 0, byte(h.pods >> 8), byte(h.pods)})
	p := podtest.Cached(fmt.Sprint("p", h.pods), "a", r.key, addr, 50051)
	p.Name = fmt.Sprint("a-", r.key.Revision, "-", h.pods)
	p.OwnerName = "ReplicaSet/a-" + r.key.Revision
	p.Created = time.Unix(int64(slices.Index(h.revisions, r)+1)*1000, 0)
	h.record("pod %s", p)
	r.r = h.dir.UpsertPod(p)
	r.pods = append(r.pods, p)
	return p
}

func (h *history) removePod(r *rev) {
	p := r.pods[0]
	h.record("pod %s goes", p)
	h.dir.RemovePod(p.UID)
	if len(r.pods) == 1 { // inherited services are retained as long as its own would be
		for _, on := range h.revisions {
			if len(on.pods) == 0 && h.decides(on, r) {
				on.gone = time.Now()
			}
		}
	}
	if r.pods = r.pods[1:]; len(r.pods) > 0 {
		return
	}
	r.gone, r.failed = time.Now(), false
	if r.answer == nil && !r.denied {
		h.forget(r)
	}
}

func (h *history) forget(r *rev) { *r = rev{key: r.key} }

// answer completes a revision's discovery with the given result.
func (h *history) answer(r *rev, what string) {
	h.record("%s says %s", r.key, what)
	info := func(s nodecache.PortState, services ...string) *nodecache.Info {
		p := nodecache.PortInfo{Port: 50051, State: s}
		for _, name := range services {
			p.Services = append(p.Services, nodecache.Service{Name: name})
		}
		return &nodecache.Info{Ports: []nodecache.PortInfo{p}, Origin: nodecache.OriginSelf}
	}
	var err error
	switch what {
	case "refused":
		r.failed = r.answer == nil && !r.denied
		err = h.dir.Fail(r.r, what, time.Now())
	case "denied":
		r.failed, r.denied, r.answer = false, true, nil
		err = h.dir.Commit(r.r, info(nodecache.PortDenied))
	case "tls":
		r.failed, r.denied, r.answer = false, false, []string{}
		err = h.dir.Commit(r.r, info(nodecache.PortTLS))
	default:
		r.failed, r.denied, r.answer = false, false, strings.Fields(what)
		err = h.dir.Commit(r.r, info(nodecache.PortServes, r.answer...))
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// inheritsFrom returns the revision whose services r inherits, or nil if r has its own result or there is none.
func (h *history) inheritsFrom(r *rev) *rev {
	if r.answer != nil {
		return nil
	}
	for i := slices.Index(h.revisions, r) - 1; i >= 0; i-- {
		if h.revisions[i].answer != nil {
			return h.revisions[i]
		}
	}
	return nil
}

// serves returns the services for which the pods of a revision get calls.
func (h *history) serves(r *rev) []string {
	if on := h.inheritsFrom(r); on != nil {
		return on.answer
	}
	return r.answer
}

// expire forgets the revisions without pods from which no other inherits, the oldest first.
func (h *history) expire() {
	h.record("time passes")
	h.dir.Expire(time.Now())
	var due []*rev
	for _, r := range h.revisions {
		if len(r.pods) == 0 && (r.answer != nil || r.denied) && !time.Now().Before(r.gone.Add(keep)) {
			due = append(due, r)
		}
	}
	slices.SortStableFunc(due, func(a, b *rev) int { return a.gone.Compare(b.gone) })
	for _, r := range due {
		if !h.decides(r, h.revisions...) {
			h.forget(r)
		}
	}
}

// decides reports whether forgetting a revision would change what the others inherit.
func (h *history) decides(on *rev, of ...*rev) bool {
	before, answer := h.inherited(of...), on.answer
	on.answer = nil
	after := h.inherited(of...)
	on.answer = answer
	return !slices.Equal(before, after)
}

// inherited returns what the revisions inherit, and from which.
func (h *history) inherited(of ...*rev) []string {
	var out []string
	for _, r := range of {
		if on := h.inheritsFrom(r); len(r.pods) > 0 && on != nil && len(on.answer) > 0 {
			out = append(out, fmt.Sprint(r.key, on.key, on.answer))
		}
	}
	return out
}

// restart starts a new agent with the checkpoint of the old one, and the same pods.
func (h *history) restart() {
	h.record("restart")
	saved := h.dir.Snapshot()
	h.sub.Close()
	h.dir = nodecache.New(nodecache.Options{Keep: keep})
	h.dir.Restore(saved, time.Now())
	h.sub = h.dir.Subscribe()
	needed := map[*rev]bool{}
	for _, r := range h.revisions {
		needed[r] = h.decides(r, h.revisions...)
	}
	for _, r := range h.revisions {
		switch {
		case len(r.pods) > 0:
		case needed[r]:
			r.gone = time.Now() // as if its pods had been there until now
		case !time.Now().Before(r.gone.Add(keep)):
			h.forget(r)
		}
	}
	for _, r := range h.revisions {
		for _, p := range r.pods {
			r.r = h.dir.UpsertPod(p)
		}
		if r.failed {
			h.answer(r, "refused")
		}
	}
	c, err := resources.New(resources.Options{Report: func(id xds.ID, err error) { h.t.Errorf("%v: %v", id, err) }})
	if err != nil {
		h.t.Fatal(err)
	}
	h.c, h.published, h.evidence = c, map[xds.ID]*xds.Resource{}, map[xds.Scope]xds.Completeness{}
}

func (h *history) compare() {
	h.t.Helper()
	h.publish(h.c.Apply(h.dir, h.sub.Poll()))
	want := map[string][]string{}
	evidence := xds.Complete
	for _, r := range h.revisions {
		for _, name := range r.answer {
			if want[name] == nil {
				want[name] = []string{}
			}
		}
		for _, p := range r.pods {
			for _, name := range h.serves(r) {
				want[name] = append(want[name], p.Addr.String()+":50051 HEALTHY")
			}
		}
		switch {
		case len(r.pods) == 0 || r.answer != nil || r.denied:
		case r.failed:
			evidence = max(evidence, xds.Failed)
		default:
			evidence = max(evidence, xds.Pending)
		}
	}
	for _, name := range []string{"pkg.A", "pkg.B"} {
		got := h.addrs("prod", name)
		slices.Sort(got)
		slices.Sort(want[name])
		if there := h.cla("prod", name) != nil; there != (want[name] != nil) || !slices.Equal(got, want[name]) {
			h.t.Errorf("%s is there %t at %v, want %v", name, there, got, want[name])
		}
	}
	if got := h.evidence[xds.NamespaceScope("prod")]; got != evidence {
		h.t.Errorf("evidence %d, want %d", got, evidence)
	}
	for id, r := range h.published {
		if id.Type == xds.Endpoint {
			continue
		}
		if h.at[id] == nil {
			h.at[id] = r
		}
		if h.at[id].Version != r.Version {
			h.t.Errorf("%v has changed", id)
		}
	}
	for _, v := range h.c.Services() {
		presumed := map[string]bool{}
		for _, r := range h.revisions {
			for _, p := range r.pods {
				presumed[p.String()] = r.answer == nil
			}
		}
		for _, e := range v.Endpoints {
			if (e.State == resources.StateInherited) != presumed[e.Pod] {
				h.t.Errorf("%s: %+v", v.Name, e)
			}
		}
	}
}

func (h *history) step(r *rand.Rand) {
	live := slices.DeleteFunc(slices.Clone(h.revisions), func(r *rev) bool { return len(r.pods) == 0 })
	pick := func(from []*rev) *rev { return from[r.IntN(len(from))] }
	switch n := r.IntN(12); {
	case len(h.revisions) == 0 || n == 0 && len(h.revisions) < 6:
		h.startRevision()
	case n == 1:
		time.Sleep(time.Duration(r.IntN(90)) * time.Second)
		h.expire()
	case n == 2:
		h.restart()
	case n < 5 || len(live) == 0:
		h.addPod(pick(h.revisions))
	case n < 8:
		h.removePod(pick(live))
	default:
		says := []string{"refused", "denied", "tls"}
		for _, p := range programs {
			says = append(says, strings.Join(p, " "))
		}
		h.answer(pick(live), says[r.IntN(len(says))])
	}
}

// To rerun a single history, set presumeSeed to the seed printed by a failure.
const presumeSeed = 0

func TestInheritedEndpointsAgreeWithTheModel(t *testing.T) {
	histories := uint64(200)
	base := rand.Uint64()
	if testing.Short() {
		histories = 50
	}
	if presumeSeed != 0 {
		base, histories = presumeSeed, 1
	}
	seen := map[string]int{}
	synctest.Test(t, func(t *testing.T) {
		for i := range histories {
			h, r := newHistory(t), rand.New(rand.NewPCG(base+i, 0))
			for range 40 {
				h.step(r)
				if h.compare(); t.Failed() {
					t.Fatalf("the history of seed %d:\n%s", base+i, strings.Join(h.log, "\n"))
				}
				for _, l := range h.inherited(h.revisions...) {
					seen[l]++
				}
			}
			h.sub.Close()
		}
	})
	if len(seen) < 10 && presumeSeed == 0 {
		t.Errorf("the histories had only these presumptions: %v", slices.Collect(maps.Keys(seen)))
	}
}
