package nodecache_test

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// If Equal ignored a field, subscribers would miss its changes.
func TestPodEqualSeesEveryField(t *testing.T) {
	full := func() *nodecache.Pod {
		p := pod("a", "192.0.2.1", withCreated(1), withDeclared(1, "pkg.D"))
		p.More = []netip.Addr{netip.MustParseAddr("2001:db8::1")}
		p.Export, p.PlaintextPorts = "web", []uint16{9090}
		p.Ports, p.ExcludedPorts, p.Suggested = []uint16{80}, []uint16{81}, []uint16{82}
		p.Policy, p.Ignored = &nodecache.Policy{NoOutliers: true}, []string{"x"}
		p.Upstreams = []nodecache.Dependency{{Authority: "users", Service: "pkg.D"}}
		p.PossibleOrigins, p.IdentityPorts = []string{"*/a"}, []uint16{83}
		p.HTTPPorts = []uint16{84}
		p.RateLimits = []nodecache.RateLimit{{Calls: 1}}
		return p
	}
	if !full().Equal(full()) {
		t.Fatal("equal pods are not Equal")
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[nodecache.Pod]()) {
		if field.Anonymous { // its fields are visible themselves
			continue
		}
		p := full()
		change(t, reflect.ValueOf(p).Elem().FieldByIndex(field.Index))
		if p.Equal(full()) || full().Equal(p) {
			t.Errorf("Equal does not see %s", field.Name)
		}
	}
}

// change sets v to a different value. For a struct, it changes the last field, since Equal compares structs as a whole.
func change(t *testing.T, v reflect.Value) {
	t.Helper()
	switch x := v.Addr().Interface().(type) {
	case *time.Time:
		*x = x.Add(time.Second)
		return
	case *netip.Addr:
		*x = x.Next()
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(v.String() + "x")
	case reflect.Bool:
		v.SetBool(!v.Bool())
	case reflect.Uint8, reflect.Uint16:
		v.SetUint(v.Uint() + 1)
	case reflect.Int64:
		v.SetInt(v.Int() + 1)
	case reflect.Slice:
		change(t, v.Index(0))
	case reflect.Pointer:
		change(t, v.Elem())
	case reflect.Struct:
		change(t, v.Field(v.NumField()-1))
	default:
		t.Fatalf("a field of kind %s", v.Kind())
	}
}

func TestPodEqualTakesNilForEmpty(t *testing.T) {
	p, q := pod("a", "192.0.2.1"), pod("a", "192.0.2.1")
	q.More, q.Declared = []netip.Addr{}, []nodecache.Declared{}
	if !p.Equal(q) {
		t.Error("nil and empty slices differ")
	}
	q.Declared = []nodecache.Declared{{Port: 1}}
	if p.Equal(q) {
		t.Error("a declaration more is not seen")
	}
}

func TestServiceEqualSeesEveryField(t *testing.T) {
	full := func() *nodecache.KubeService {
		f := kubeService("web", 1)
		f.ClusterIPs = []netip.Addr{netip.MustParseAddr("10.96.0.1")}
		f.Ports = []nodecache.ServicePort{{Port: 80}}
		f.Declared = []nodecache.Declared{{Port: 1, Services: []string{"pkg.D"}}}
		f.Policy = &nodecache.Policy{}
		return f
	}
	if !full().Equal(full()) {
		t.Fatal("equal Services are not Equal")
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[nodecache.KubeService]()) {
		f := full()
		change(t, reflect.ValueOf(f).Elem().FieldByIndex(field.Index))
		if f.Equal(full()) || full().Equal(f) {
			t.Errorf("Equal does not see %s", field.Name)
		}
	}
}

func TestAdoptionMovesPodInOneStep(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	from, to := ownerKey("from"), ownerKey("to")
	r := d.UpsertPod(pod("a", "192.0.2.1", withOwner(from)))
	s := subscribe(t, d)
	next(t, s)
	d.UpsertPod(pod("a", "192.0.2.1", withOwner(to)))
	keys := next(t, s)
	if !slices.Contains(keys, from) || !slices.Contains(keys, to) {
		t.Errorf("notified of %v, want both owners", keys)
	}
	wantUIDs(t, d, from)
	wantUIDs(t, d, to, "a")
	if err := d.Commit(r, infoOfServices("pkg.A")); !errors.Is(err, nodecache.ErrStale) {
		t.Errorf("commit for the owner left: %v, want ErrStale", err)
	}
}

// A reader sees the pod in exactly one owner at every moment.
func TestAdoptionHasNoMomentWithNoneOrTwoOwners(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	owners := [2]nodecache.OwnerKey{ownerKey("from"), ownerKey("to")}
	d.UpsertPod(pod("a", "192.0.2.1", withOwner(owners[0])))
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		defer close(done)
		for i := range rounds() {
			d.UpsertPod(pod("a", "192.0.2.1", withOwner(owners[(i+1)%2])))
		}
	})
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
			}
			n := 0
			for _, o := range d.Owners() {
				n += len(o.Pods)
			}
			if n != 1 {
				t.Errorf("%d pods in all owners, want 1", n)
				return
			}
		}
	})
	wg.Wait()
}

// A DaemonSet keeps its UID over a rollout, so its revisions differ only in OwnerKey.Revision.
func TestRevisionsOfOneControllerAreOwnersOfTheirOwn(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	v1, v2 := nodecache.OwnerKey{UID: "ds", Revision: "1"}, nodecache.OwnerKey{UID: "ds", Revision: "2"}
	r := d.UpsertPod(pod("a", "192.0.2.1", withOwner(v1)))
	d.UpsertPod(pod("b", "192.0.2.2", withOwner(v1)))
	must(t, d.Commit(r, infoOfServices("pkg.A")))
	d.UpsertPod(pod("c", "192.0.2.3", withOwner(v2)), "a")
	wantUIDs(t, d, v1, "b")
	wantUIDs(t, d, v2, "c")
	if o := d.Owner(v1); o.Knowledge != nodecache.Known {
		t.Errorf("old revision is %s, want known", o.Knowledge)
	}
	if o := d.Owner(v2); o.Knowledge != nodecache.Unknown {
		t.Errorf("new revision is %s, want unknown", o.Knowledge)
	}
}

func TestOtherUIDUnderOneNameReplacesInOneStep(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	old := d.UpsertPod(pod("u1", "192.0.2.1"))
	s := subscribe(t, d)
	next(t, s)
	r := d.UpsertPod(pod("u2", "192.0.2.1"), "u1")
	wantUIDs(t, d, key, "u2")
	if keys := next(t, s); len(keys) != 1 {
		t.Errorf("notified of %v, want the owner once", keys)
	}
	if d.Pod("u1") != nil {
		t.Error("the old UID is still there")
	}
	if err := d.Commit(old, infoOfServices("pkg.Old")); !errors.Is(err, nodecache.ErrStale) {
		t.Errorf("commit against the old UID's reservation: %v, want ErrStale", err)
	}
	must(t, d.Commit(r, infoOfServices("pkg.New")))
}

func TestReplacedPodGoesAlsoIfItsSuccessorIsAbsent(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	d.UpsertPod(pod("u1", "192.0.2.1"))
	if r := d.UpsertPod(pod("u2", "192.0.2.1", inState(nodecache.Absent)), "u1"); r != (nodecache.Reservation{}) {
		t.Errorf("reservation %+v for an absent pod", r)
	}
	wantUIDs(t, d, key)
}

func TestLateDeleteOfOldUIDKeepsItsSuccessor(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	d.UpsertPod(pod("u1", "192.0.2.1"))
	p := pod("u2", "192.0.2.1")
	d.UpsertPod(p, "u1")
	d.RemovePod("u1")
	wantUIDs(t, d, key, "u2")
	if got := d.PodAt(p.Addr); got != p {
		t.Errorf("pod at the address: %v, want u2", got)
	}
}

// An eviction sets the phase Failed and removes the address in one update.
func TestAbsentPodWithoutAddressFreesItsOldAddress(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	p := pod("a", "192.0.2.1")
	d.UpsertPod(p)
	d.UpsertPod(&nodecache.Pod{UID: "a", Common: &nodecache.Common{Owner: key}, State: nodecache.Absent, Reason: "Evicted"})
	if d.PodAt(p.Addr) != nil || d.Owner(key) != nil {
		t.Error("the evicted pod is still there")
	}
}

func TestSamePodAgainNotifiesNoSubscriberAndAllocatesNothing(t *testing.T) {
	d := nodecache.New(nodecache.Options{})
	p := pod("a", "192.0.2.1", withDeclared(1, "pkg.D"))
	r := d.UpsertPod(p)
	s := subscribe(t, d)
	next(t, s)
	again := pod("a", "192.0.2.1", withDeclared(1, "pkg.D"))
	if n := testing.AllocsPerRun(10, func() { d.UpsertPod(again) }); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
	if got := d.UpsertPod(again); got != r {
		t.Errorf("reservation %+v, want %+v", got, r)
	}
	wantNoChange(t, s)
	if d.Pod("a") != p {
		t.Error("the pod held was exchanged for an equal one")
	}
	d.RemovePod("unheard of")
	wantNoChange(t, s)
}

// The pods move between few owners and addresses.
func TestUpsertPodsIsUpsertPodOfEach(t *testing.T) {
	for seed := range uint64(300) {
		r := testseed.Rand(seed, 1)
		one, many := nodecache.New(nodecache.Options{}), nodecache.New(nodecache.Options{})
		toldOne, toldMany := subscribe(t, one), subscribe(t, many)
		for range 6 {
			var pods []*nodecache.Pod
			for range r.IntN(12) {
				uid := fmt.Sprint(r.IntN(8))
				pods = append(pods, pod(uid, addr(r.IntN(6)), withOwner(ownerKey(fmt.Sprint("o", r.IntN(3)))), inState(nodecache.PodState(r.IntN(3))), withCreated(r.IntN(3))))
			}
			for _, p := range pods {
				one.UpsertPod(p)
			}
			many.UpsertPods(pods)
			views := func(d *nodecache.Directory) []nodecache.Owner {
				var views []nodecache.Owner
				for _, o := range d.Owners() {
					view := *o
					view.Generation = 0 // also counts short-lived generations
					views = append(views, view)
				}
				return views
			}
			if a, b := views(one), views(many); !reflect.DeepEqual(a, b) {
				t.Fatalf("seed %d: %+v, want %+v", seed, b, a)
			}
			if a, b := one.Counts(), many.Counts(); !reflect.DeepEqual(a, b) {
				t.Fatalf("seed %d: %+v, want %+v", seed, b, a)
			}
			a, b := toldOne.Poll(), toldMany.Poll()
			slices.SortFunc(a, compareKeys)
			slices.SortFunc(b, compareKeys)
			if !slices.Equal(a, b) {
				t.Fatalf("seed %d: notified of %v, want %v", seed, b, a)
			}
		}
	}
}

func compareKeys(a, b nodecache.OwnerKey) int {
	return slices.Compare([]string{a.UID, a.Revision}, []string{b.UID, b.Revision})
}
