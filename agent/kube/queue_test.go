package kube

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// queueFixture is a source without an API server: the test is the reflector and the worker.
type queueFixture struct {
	*reflectorStore
	c   *Cluster
	dir *nodecache.Directory
}

func newQueueFixture() *queueFixture {
	dir := nodecache.New(nodecache.Options{})
	c := &Cluster{store: NewStore(dir, nil), log: slog.New(slog.DiscardHandler), podsCurrent: make(chan struct{})}
	c.pods = c.newResourceWatch("pods", nil, c.store.names, c.applyPod)
	return &queueFixture{reflectorStore: c.newPodStore(context.Background(), nil), c: c, dir: dir}
}

// apply applies up to n changes.
func (b *queueFixture) apply(t *testing.T, n int) {
	for range n {
		if b.c.pods.queue.len() == 0 {
			return
		}
		key, ch, _ := b.c.pods.queue.next(t.Context())
		b.c.applyPod(key, ch)
		b.c.pods.queue.finish()
	}
}

func (b *queueFixture) uids() []string {
	uids := []string{}
	for _, o := range b.dir.Owners() {
		for _, p := range o.Pods {
			uids = append(uids, p.UID)
		}
	}
	slices.Sort(uids)
	return uids
}

func readyPod(pod, uid, ip string) *podrecord.Decoded {
	return decoded(podtest.New("prod", pod, podtest.UID(uid), podtest.Ready(ip)))
}

// decoded returns the pod as the client decodes it.
func decoded(pod *corev1.Pod) *podrecord.Decoded {
	return &podrecord.Decoded{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID}, Object: podrecord.Convert(pod)}
}

// The events of two pods have the same result in every order, whenever the worker runs.
func TestEventsOfTwoPodsEndTheSameInEveryOrder(t *testing.T) {
	const ip = "192.0.2.1"
	add := func(pod, uid, ip string) func(*queueFixture) error {
		return func(b *queueFixture) error { return b.Add(readyPod(pod, uid, ip)) }
	}
	update := func(pod, uid, ip string) func(*queueFixture) error {
		return func(b *queueFixture) error { return b.Update(readyPod(pod, uid, ip)) }
	}
	del := func(pod, uid string) func(*queueFixture) error {
		return func(b *queueFixture) error { return b.Delete(readyPod(pod, uid, ip)) }
	}
	for _, c := range []struct {
		name string
		a, b []func(*queueFixture) error
		want []string
	}{
		{
			"both are deleted",
			[]func(*queueFixture) error{add("a", "a1", ""), update("a", "a1", ip), del("a", "a1")},
			[]func(*queueFixture) error{add("b", "b1", ip), del("b", "b1")},
			[]string{},
		},
		{
			"the address changes hands",
			[]func(*queueFixture) error{add("a", "a1", ""), update("a", "a1", ip), del("a", "a1")},
			[]func(*queueFixture) error{add("b", "b1", ip)},
			[]string{"b1"},
		},
		{
			"created again without a deletion, then gone",
			[]func(*queueFixture) error{add("a", "a1", ip), update("a", "a2", ip), del("a", "a2")},
			[]func(*queueFixture) error{add("b", "b1", ip), update("b", "b2", ip)},
			[]string{"b2"},
		},
		{
			"the predecessor's end comes late",
			[]func(*queueFixture) error{add("a", "a1", ip), add("a", "a2", ip), del("a", "a1")},
			[]func(*queueFixture) error{add("b", "b1", ip), del("b", "b1")},
			[]string{"a2"},
		},
		{
			"two ends",
			[]func(*queueFixture) error{add("a", "a1", ip), del("a", "a1"), del("a", "a0")},
			[]func(*queueFixture) error{add("b", "b1", ip), del("b", "b1"), del("b", "b1"), add("b", "b2", ip)},
			[]string{"b2"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := len(c.a) + len(c.b)
			for order := range 1 << n { // a set bit takes from a
				steps, a, b := make([]func(*queueFixture) error, 0, n), c.a, c.b
				for i := range n {
					if order>>i&1 == 1 && len(a) > 0 {
						steps, a = append(steps, a[0]), a[1:]
					} else if order>>i&1 == 0 && len(b) > 0 {
						steps, b = append(steps, b[0]), b[1:]
					}
				}
				if len(steps) < n {
					continue
				}
				for moments := range 1 << n {
					x := newQueueFixture()
					for i, step := range steps {
						if err := step(x); err != nil {
							t.Fatal(err)
						}
						if moments>>i&1 == 1 {
							x.apply(t, n)
						}
					}
					x.apply(t, n)
					if got := x.uids(); !slices.Equal(got, c.want) || x.c.store.Len() != len(c.want) {
						t.Fatalf("order %b, worker %b: directory %q, store %d, want %q", order, moments, got, x.c.store.Len(), c.want)
					}
				}
			}
		})
	}
}

// The store is compared with the server after random events, lost events and lists.
func TestStoreMatchesTheServerAfterRandomHistories(t *testing.T) {
	for seed := range uint64(5000) {
		r := testseed.Rand(seed, 1)
		x := newQueueFixture()
		server := map[string]*podrecord.Decoded{}
		lost := false // the watch is cut until the next relist
		for step := range 40 {
			pod := fmt.Sprintf("p%d", r.IntN(4))
			old := server[pod]
			var err error
			switch n := r.IntN(10); {
			case n < 3 || n < 6 && old == nil: // new, or again under the name
				server[pod] = readyPod(pod, fmt.Sprintf("u%d", step), fmt.Sprintf("192.0.2.%d", r.IntN(3)))
				if !lost {
					err = x.Add(server[pod])
				}
			case n < 6:
				delete(server, pod)
				if !lost {
					err = x.Delete(old)
				}
			case n == 6:
				lost = true
			case n == 7:
				lost = false
				var list []any
				for _, p := range server {
					list = append(list, p)
				}
				err = x.Replace(list, "")
			default:
				// The worker applies a change while other events arrive.
				if x.c.pods.queue.len() > 0 {
					key, ch, _ := x.c.pods.queue.next(t.Context())
					if r.IntN(2) == 0 && !lost {
						list := []any{}
						for _, p := range server {
							list = append(list, p)
						}
						err = x.Replace(list, "")
					}
					x.c.applyPod(key, ch)
					x.c.pods.queue.finish()
				}
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		list := []any{}
		for _, p := range server {
			list = append(list, p)
		}
		if lost {
			if err := x.Replace(list, ""); err != nil {
				t.Fatal(err)
			}
		}
		x.apply(t, 1000)
		want := []string{}
		for _, p := range server {
			want = append(want, string(p.UID))
		}
		slices.Sort(want)
		if got := x.uids(); !slices.Equal(got, want) {
			t.Fatalf("seed %d: directory %q, server %q", seed, got, want)
		}
		if x.c.store.Len() != len(server) {
			t.Fatalf("seed %d: store %q, server %q", seed, x.c.store.names(), slices.Collect(maps.Keys(server)))
		}
	}
}

// A list lacks a pod whose first event is being applied.
func TestRelistDeletesAPodThatIsBeingAdded(t *testing.T) {
	x := newQueueFixture()
	_ = x.Add(readyPod("a", "a1", "192.0.2.1"))
	key, ch, _ := x.c.pods.queue.next(t.Context())
	if err := x.Replace(nil, ""); err != nil {
		t.Fatal(err)
	}
	x.c.applyPod(key, ch)
	x.c.pods.queue.finish()
	x.apply(t, 10)
	if got := x.uids(); len(got) != 0 {
		t.Errorf("directory %q", got)
	}
}

func TestUnexpectedObjectsAreRefused(t *testing.T) {
	x := newQueueFixture()
	_ = x.Add(readyPod("a", "a1", "192.0.2.1"))
	for _, o := range []any{nil, "text"} {
		_ = x.Delete(o)
		_ = x.Add(o)
	}
	_ = x.Replace([]any{nil}, "")
	x.apply(t, 100)
	if got := x.uids(); !slices.Equal(got, []string{"a1"}) {
		t.Errorf("directory %q", got)
	}
}

// A name that changes often has one entry in the queue.
func TestQueueIsBoundedByNames(t *testing.T) {
	x := newQueueFixture()
	for i := range 100_000 {
		_ = x.Update(readyPod(fmt.Sprintf("p%d", i%10), "u", "192.0.2.1"))
	}
	if n := x.c.pods.queue.len(); n != 10 {
		t.Errorf("%d changes wait, want 10", n)
	}
}

func BenchmarkHandler(b *testing.B) {
	x := newQueueFixture()
	pod := readyPod("a", "u", "192.0.2.1")
	b.ReportAllocs()
	for b.Loop() {
		_ = x.Update(pod)
	}
}

// Events are accepted while the worker is blocked, and each name has one entry in the queue.
func TestEventsDoNotWaitForTheWorker(t *testing.T) {
	x := newQueueFixture()
	_ = x.Add(readyPod("stuck", "u", "192.0.2.1"))
	x.c.store.updateMu.Lock()
	applied := make(chan struct{})
	go func() { defer close(applied); x.apply(t, 1) }()
	list := []any{readyPod("stuck", "u", "192.0.2.1")}
	for i := range 1000 {
		list = append(list, readyPod(fmt.Sprint("p", i), fmt.Sprint("u", i), "192.0.2.2"))
	}
	for round := range 100 {
		for _, o := range list {
			_ = x.Add(o)
			_ = x.Update(o)
		}
		_ = x.Delete(list[1+round])
		_ = x.Replace(slices.Clone(list), "")
		_ = x.Bookmark("")
	}
	if n := x.c.pods.queue.len(); n < len(list)-1 || n > len(list)+1 {
		t.Errorf("%d changes wait, want one for each name", n)
	}
	x.c.store.updateMu.Unlock()
	<-applied
	x.apply(t, 10*len(list))
	if n := x.c.pods.queue.len(); n != 0 || x.c.store.Len() != len(list) {
		t.Errorf("%d changes wait, %d pods are stored", n, x.c.store.Len())
	}
}
