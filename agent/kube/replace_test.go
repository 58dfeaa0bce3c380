package kube

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// manyRecords returns the records of typical pods.
func manyRecords(tb testing.TB, n int) []podrecord.Object {
	tb.Helper()
	objects := make([]podrecord.Object, n)
	for i := range objects {
		objects[i] = podrecord.Convert(podtest.TypicalPod(i))
	}
	return objects
}

func TestUpdateWithoutChangesAllocatesNothing(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	store := NewStore(dir, nil)
	objects := manyRecords(t, 100)
	for _, o := range objects {
		store.Upsert((*Record)(o.(*podrecord.Pod)))
	}
	sub := dir.Subscribe()
	defer sub.Close()
	sub.Poll() // everything, at first
	again := manyRecords(t, 100)
	i := 0
	if n := testing.AllocsPerRun(100, func() { store.Upsert((*Record)(again[i%100].(*podrecord.Pod))); i++ }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	if keys := sub.Poll(); len(keys) != 0 {
		t.Errorf("told of %v", keys)
	}
}

func TestQueueIsEmptyAfterAList(t *testing.T) {
	x := newQueueFixture()
	var list []any
	for i := range 100 {
		list = append(list, decoded(podtest.TypicalPod(i)))
	}
	if err := x.Replace(list, ""); err != nil {
		t.Fatal(err)
	}
	x.apply(t, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, _ = x.c.pods.queue.next(ctx)
	if n := x.c.pods.queue.len(); n != 0 || len(x.uids()) != 100 {
		t.Errorf("%d wait, %d in the directory", n, len(x.uids()))
	}
}

// BenchmarkReplace50k relists 50,000 pods, half of them changed, while another goroutine reads continuously. The
// reader's longest wait includes the lock, the scheduler and the garbage collector. "busy" runs the same reader next to
// a lock-free goroutine, and "indexer" next to an informer's store. "store-hold", "first-hold" (the first list) and
// "indexer" also measure the writer's longest lock hold in CPU time, which is independent of other processes.
func BenchmarkReplace50k(b *testing.B) {
	const n = 50_000
	store := func(b *testing.B, read bool) {
		x := newQueueFixture()
		objects := manyRecords(b, n)
		var holds []time.Duration
		relist := func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			x.c.pods.queue.replace(objects, x.c.store.names)
			for x.c.pods.queue.len() > 0 {
				key, ch, _ := x.c.pods.queue.next(b.Context())
				began := threadTime(b)
				x.c.applyPod(key, ch)
				holds = append(holds, threadTime(b)-began)
				x.c.pods.queue.finish()
			}
		}
		relist()
		owner, addr := objects[n/2].(*podrecord.Pod).Owner, objects[n/2].(*podrecord.Pod).Addr
		state := nodecache.Draining
		prepare := func() {
			objects = manyRecords(b, n)
			for i := 0; i < n; i += 2 {
				objects[i].(*podrecord.Pod).State = state
			}
			state ^= nodecache.Draining ^ nodecache.Serving
		}
		if read {
			longestRead(b, prepare, relist, func() { x.dir.Owner(owner); x.dir.PodAt(addr); x.c.store.Pod("prod", "a") })
			return
		}
		for b.Loop() {
			prepare()
			relist()
		}
		reportHolds(b, holds)
	}
	b.Run("store", func(b *testing.B) { store(b, true) })
	b.Run("store-hold", func(b *testing.B) { store(b, false) })
	b.Run("first-hold", func(b *testing.B) {
		var holds []time.Duration
		for b.Loop() {
			records := make([]*podrecord.Pod, n)
			for i, o := range manyRecords(b, n) {
				records[i] = o.(*podrecord.Pod)
			}
			store := newQueueFixture().c.store
			store.reserve(n)
			runtime.LockOSThread()
			for some := range slices.Chunk(records, writeChunk) {
				began := threadTime(b)
				store.upsertChunk(some)
				holds = append(holds, threadTime(b)-began)
			}
			runtime.UnlockOSThread()
		}
		reportHolds(b, holds)
	})
	b.Run("busy", func(b *testing.B) {
		longestRead(b, func() {}, func() {
			for began := time.Now(); time.Since(began) < time.Second/2; {
				runtime.Gosched()
			}
		}, func() {})
	})
	b.Run("indexer", func(b *testing.B) {
		store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		var pods []any
		var holds []time.Duration
		longestRead(b, func() {
			pods = pods[:0]
			for i := range n {
				pods = append(pods, podtest.ServingPod(fmt.Sprintf("a-%d", i), "u", "192.0.2.1"))
			}
		}, func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			began := threadTime(b)
			if err := store.Replace(pods, ""); err != nil {
				b.Error(err)
			}
			holds = append(holds, threadTime(b)-began)
		}, func() { _, _, _ = store.GetByKey("prod/a-7") })
		reportHolds(b, holds)
	})
}

// threadTime returns the CPU time of the calling thread.
func threadTime(tb testing.TB) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		tb.Error(err)
	}
	return time.Duration(ts.Nano())
}

func reportHolds(b *testing.B, holds []time.Duration) {
	slices.Sort(holds)
	b.ReportMetric(float64(holds[len(holds)-1].Nanoseconds())/1e6, "ms-cpu-longest-hold")
	b.ReportMetric(float64(holds[len(holds)*9999/10000].Nanoseconds())/1e6, "ms-cpu-p99.99-hold")
}

func longestRead(b *testing.B, prepare, write, read func()) {
	var waits []time.Duration
	for b.Loop() {
		b.StopTimer()
		prepare()
		runtime.GC()
		b.StartTimer()
		done := make(chan struct{})
		go func() { defer close(done); write() }()
		for reading := true; reading; {
			select {
			case <-done:
				reading = false
			default:
				began := time.Now()
				read()
				waits = append(waits, time.Since(began))
			}
		}
	}
	slices.Sort(waits)
	b.ReportMetric(float64(waits[len(waits)-1].Microseconds())/1000, "ms-longest-read")
	b.ReportMetric(float64(waits[len(waits)*9999/10000].Microseconds())/1000, "ms-p99.99-read")
}

// fill returns a store with n typical pods.
func fill(tb testing.TB, n int) *Store {
	tb.Helper()
	store := NewStore(nodecache.New(nodecache.Options{}), nil)
	for i := range n {
		store.Upsert(Convert(podtest.TypicalPod(i)))
	}
	return store
}

// BenchmarkMemory50k measures the store, the directory and their indexes, and what an informer
// would need for the same pods.
func BenchmarkMemory50k(b *testing.B) {
	const n = 50_000
	for b.Loop() {
		before := measure.Heap()
		store := fill(b, n)
		after := measure.Heap()
		b.ReportMetric(float64(after-before)/(1<<20), "MiB")
		b.ReportMetric(float64(after-before)/n, "B/pod")
		runtime.KeepAlive(store)

		before = measure.Heap()
		full := map[string]*corev1.Pod{}
		for i := range n / 10 {
			raw, err := podtest.TypicalPod(i).Marshal()
			if err != nil {
				b.Fatal(err)
			}
			p := &corev1.Pod{}
			if err := p.Unmarshal(raw); err != nil {
				b.Fatal(err)
			}
			full[fmt.Sprintf("prod/%s", p.Name)] = p
		}
		b.ReportMetric(float64(measure.Heap()-before)/(n/10), "informer-B/pod")
		runtime.KeepAlive(full)
	}
	b.ReportMetric(0, "ns/op")
}

// counter records at each log line how many pods readers see.
type counter struct {
	slog.Handler
	store *Store
	seen  []int
}

func (c *counter) Handle(context.Context, slog.Record) error {
	c.seen = append(c.seen, c.store.Len(), c.store.dir.Counts().Pods[nodecache.Serving])
	return nil
}

// The first pods are added in chunks, so that readers wait for a short time. Each pod has its own
// warning, which is logged before the next chunk.
func TestFirstListIsAddedInChunks(t *testing.T) {
	const n = 1000
	c := &counter{Handler: slog.NewTextHandler(io.Discard, nil)}
	c.store = NewStore(nodecache.New(nodecache.Options{}), slog.New(c))
	records := make([]*Record, n)
	for i := range records {
		p := podtest.ServingPod(fmt.Sprintf("a-%d", i), fmt.Sprintf("u-%d", i), fmt.Sprintf("10.0.%d.%d", i>>8, i&255))
		p.Annotations = map[string]string{"fingerpost.dev/grpc-port": fmt.Sprintf("no-%d", i)}
		records[i] = Convert(p)
	}
	c.store.UpsertAll(records)
	if len(c.seen) != 2*n || c.store.Len() != n || c.store.dir.Counts().Pods[nodecache.Serving] != n {
		t.Fatalf("%d notes, %d and %d pods", len(c.seen)/2, c.store.Len(), c.store.dir.Counts().Pods[nodecache.Serving])
	}
	for i := 2; i < len(c.seen); i++ {
		if step := c.seen[i] - c.seen[i-2]; step < 0 || step > writeChunk {
			t.Errorf("%d pods in one step", step)
		}
	}
}
