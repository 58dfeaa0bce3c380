package nodecache_test

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestWritersInTurnLoseNothing(t *testing.T) {
	a := newState(t)
	b := stateAt(t, a.Dir)
	pods := func(v int) nodecache.SavedPods {
		return nodecache.SavedPods{Line: "cluster", Version: uint64(v), Data: fmt.Append(nil, v)}
	}
	a.save(pods(5), savedInfo("a", 1, "pkg.A"), savedInfo("both", 3, "pkg.New"))
	b.save(pods(4), savedInfo("b", 1, "pkg.B"), savedInfo("both", 2, "pkg.Old"))
	got := a.load()
	if keys := a.keys(); !slices.Equal(keys, []string{"a", "b", "both"}) {
		t.Errorf("owners %v", keys)
	}
	if s := got.Infos[2].Info.Ports[0].Services[0].Name; s != "pkg.New" {
		t.Errorf("%s won over what was collected later", s)
	}
	if got.Pods.Version != 5 {
		t.Errorf("pods of version %d won", got.Pods.Version)
	}
	b.save(nodecache.SavedPods{}, savedInfo("both", 3, "pkg.Newer"))
	got = b.load()
	if s := got.Infos[2].Info.Ports[0].Services[0].Name; s != "pkg.Newer" || got.Pods.Version != 5 {
		t.Errorf("%s, pods %d", s, got.Pods.Version)
	}
	// Versions are not comparable across clusters, or after a cluster's versions were reset.
	b.save(nodecache.SavedPods{Line: "other", Version: 1}, savedInfo("both", 3, "pkg.Newer"))
	if got := b.load().Pods; got.Line != "other" || got.Version != 1 {
		t.Errorf("pods %+v", got)
	}
	b.save(nodecache.SavedPods{Line: "other", Version: 0, Force: true})
	if got := b.load().Pods; got.Version != 0 {
		t.Errorf("pods %+v", got)
	}
}

func TestOverlappingWritersLoseNothing(t *testing.T) {
	const writers, rounds = 4, 25
	dir := newState(t).Dir
	var done sync.WaitGroup
	for w := range writers {
		s := stateAt(t, dir)
		done.Go(func() {
			var mine []nodecache.SavedInfo
			for r := range rounds {
				mine = append(mine, savedInfo(fmt.Sprintf("w%d-%02d", w, r), r, "pkg.A"))
				if err := s.Save(nodecache.Saved{Infos: mine, Pods: nodecache.SavedPods{Line: "c", Version: uint64(r*writers + w), Data: fmt.Append(nil, r*writers+w)}}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	done.Wait()
	s := stateAt(t, dir)
	if got := s.load(); len(got.Infos) != writers*rounds || got.Pods.Version != writers*rounds-1 || string(got.Pods.Data) != fmt.Sprint(writers*rounds-1) {
		t.Errorf("%d owners, pods %d %q", len(got.Infos), got.Pods.Version, got.Pods.Data)
	}
	if got := s.files(); !slices.Equal(got, []string{"checkpoint", "checkpoint.lock"}) {
		t.Errorf("the directory has %v", got)
	}
}

func TestCollectsOfAllWritersAreKept(t *testing.T) {
	a := newState(t)
	b := stateAt(t, a.Dir)
	now := time.Now().UTC()
	at := func(minutes int) time.Time { return now.Add(time.Duration(minutes) * time.Minute) }
	past := func(uid string, until int, failure *nodecache.SavedFailure, calls ...int) nodecache.SavedCollects {
		p := nodecache.SavedCollects{Key: ownerKey(uid), Calls: map[uint16][]time.Time{50051: nil}, Failure: failure, Until: at(until)}
		for _, c := range calls {
			p.Calls[50051] = append(p.Calls[50051], at(c))
		}
		return p
	}
	fails := func(next int) *nodecache.SavedFailure {
		return &nodecache.SavedFailure{Since: at(-1), Count: 2, Class: "deadline", Hung: true, Reason: "x", Next: at(next)}
	}
	must(t, a.Save(nodecache.Saved{Past: []nodecache.SavedCollects{past("both", 30, fails(10), -30, -20), past("a", 5, nil, -55), past("ended", -1, nil, -61)}}))
	must(t, b.Save(nodecache.Saved{Past: []nodecache.SavedCollects{past("both", 50, nil, -20, -10), past("b", 1e6, fails(20))}}))
	must(t, b.Save(nodecache.Saved{Past: []nodecache.SavedCollects{past("b", 40, fails(15))}}))
	got := map[string]nodecache.SavedCollects{}
	for _, p := range a.load().Past {
		got[p.Key.UID] = p
	}
	want := map[string]nodecache.SavedCollects{
		"a": past("a", 5, nil, -55), "b": past("b", 240, fails(20)), "both": past("both", 50, fails(10), -30, -20, -10),
	}
	if len(got) != len(want) {
		t.Errorf("the past of %d owners, want %d", len(got), len(want))
	}
	for uid, w := range want {
		g := got[uid]
		if d := g.Until.Sub(w.Until); d < 0 || d > 5*time.Second {
			t.Errorf("%s ends %s later than it should", uid, d)
		}
		if g.Until = w.Until; !reflect.DeepEqual(g, w) {
			t.Errorf("%s: %+v %+v, want %+v %+v", uid, g, g.Failure, w, w.Failure)
		}
	}
}

func TestFailureEndsWithAnAnswer(t *testing.T) {
	now := time.Now()
	failure := func(since, next time.Duration) nodecache.Saved {
		return nodecache.Saved{Past: []nodecache.SavedCollects{{
			Key: ownerKey("a"), Until: now.Add(next),
			Failure: &nodecache.SavedFailure{Since: now.Add(since), Count: 1, Class: "deadline", Next: now.Add(next)},
		}}}
	}
	answer := func(at time.Duration) nodecache.Saved {
		in := savedInfo("a", 0, "pkg.A")
		in.Info.Collected = now.Add(at)
		return nodecache.Saved{Infos: []nodecache.SavedInfo{in}}
	}
	image := answer(-time.Hour) // for pods with a different image
	image.Infos[0].Info.Variants = []nodecache.Variant{{Images: "b", Collected: now.Add(-time.Minute)}}
	for _, tt := range []struct {
		name  string
		saves []nodecache.Saved
		next  time.Duration // retry time of the remaining failure; 0 if none remains
	}{
		{"answer after the failure", []nodecache.Saved{failure(-2*time.Minute, time.Hour), answer(-time.Minute)}, 0},
		{"answer of another image after the failure", []nodecache.Saved{failure(-2*time.Minute, time.Hour), image}, 0},
		{"answer before the failure", []nodecache.Saved{failure(-2*time.Minute, time.Hour), answer(-3 * time.Minute)}, time.Hour},
		{"another failure after the answer", []nodecache.Saved{
			failure(-3*time.Minute, time.Hour),
			{Infos: answer(-2 * time.Minute).Infos, Past: failure(-time.Minute, 10*time.Minute).Past},
		}, 10 * time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newState(t)
			for _, saved := range tt.saves {
				must(t, s.Save(saved))
			}
			var next time.Duration
			for _, p := range s.load().Past {
				if p.Failure != nil {
					next = p.Failure.Next.Sub(now).Round(time.Second)
				}
			}
			if next != tt.next {
				t.Errorf("the owner is left alone for %s, want %s", next, tt.next)
			}
		})
	}
}

func TestDependenciesOfAllWritersAreMergedByName(t *testing.T) {
	a := newState(t)
	b := stateAt(t, a.Dir)
	now := time.Now().UTC().Truncate(time.Second)
	days := func(n int) time.Time { return now.Add(-time.Duration(n) * 24 * time.Hour) }
	web := nodecache.Workload{Namespace: "prod", Kind: "ReplicaSet", Name: "web"}
	job := nodecache.Workload{Namespace: "prod", Kind: "Job", Name: "nightly"}
	full := nodecache.Workload{Namespace: "prod", Kind: "ReplicaSet", Name: "full"}
	save := func(s *checkpointDir, ls ...nodecache.SavedDependencies) {
		t.Helper()
		must(t, s.Save(nodecache.Saved{Learned: ls}))
	}
	many := func(pre string, n, age int) nodecache.SavedDependencies {
		l := nodecache.SavedDependencies{Workload: full, Names: map[string]time.Time{}}
		for i := range n {
			l.Names[fmt.Sprintf("prod/%s.S%d", pre, i)] = days(age)
		}
		return l
	}
	save(a, nodecache.SavedDependencies{Workload: web, Names: map[string]time.Time{"prod/a.A": days(3), "prod/a.B": days(1), "prod/a.Old": days(8)}}, many("old", 60, 2))
	save(b, nodecache.SavedDependencies{Workload: web, Names: map[string]time.Time{"prod/a.A": days(2), "at/c/a.C": now.Add(24 * time.Hour)}},
		nodecache.SavedDependencies{Workload: job, Names: map[string]time.Time{"prod/a.A": days(9)}}, many("new", 60, 1))
	save(a, nodecache.SavedDependencies{Workload: web, Names: map[string]time.Time{"prod/a.B": days(5)}})
	got := map[nodecache.Workload]map[string]time.Time{}
	for _, l := range a.load().Learned {
		got[l.Workload] = l.Names
	}
	if ahead := got[web]["at/c/a.C"]; ahead.Before(now) || ahead.After(time.Now()) {
		t.Errorf("a use that a clock ahead saw is of %s", ahead)
	}
	delete(got[web], "at/c/a.C")
	if want := map[string]time.Time{"prod/a.A": days(2), "prod/a.B": days(1)}; !reflect.DeepEqual(got[web], want) {
		t.Errorf("got %v, want %v", got[web], want)
	}
	if len(got) != 2 {
		t.Errorf("%d workloads are left, want 2", len(got))
	}
	fresh := 0
	for name := range got[full] {
		if strings.HasPrefix(name, "prod/new.") {
			fresh++
		}
	}
	if len(got[full]) != nodecache.MaxDependencies || fresh != 60 {
		t.Errorf("%d names are left, %d of the later ones", len(got[full]), fresh)
	}
}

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
