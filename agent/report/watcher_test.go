package report_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// watcherTest is a directory with a watcher, in a synctest bubble.
type watcherTest struct {
	t             *testing.T
	dir           *nodecache.Directory
	watcher       *report.Watcher
	registry      *prometheus.Registry
	history       *callhistory.History // nil: nothing is known
	waitsForCalls bool                 // see [report.Options.WaitsForCallsByName]
	events        []string             // "REASON KIND/NAME MESSAGE", since the last checkEvents
}

func newWatcherTest(t *testing.T) *watcherTest {
	return &watcherTest{t: t, dir: nodecache.New(nodecache.Options{}), registry: prometheus.NewRegistry()}
}

// startWatcher starts the watcher. What the directory has before is its initial state.
func (w *watcherTest) startWatcher() *watcherTest {
	c, err := resources.New(resources.Options{EgressPort: 15001, Locality: "even"})
	if err != nil {
		w.t.Fatal(err)
	}
	sub := w.dir.Subscribe()
	w.watcher = report.NewWatcher(report.Options{
		Directory: w.dir, History: w.history, Logger: slog.New(slog.DiscardHandler), Metrics: w.registry,
		WaitsForCallsByName: w.waitsForCalls,
		Claimants: func(namespace, service string) (string, []*nodecache.Owner) {
			c.Apply(w.dir, sub.Poll())
			return c.ConflictingProviders(namespace, service)
		},
		Say: func(e report.Event) {
			w.events = append(w.events, fmt.Sprintf("%s %s/%s %s", e.Reason, e.Object.Kind, e.Object.Name, e.Message))
		},
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	go func() { w.watcher.Run(ctx); close(done) }()
	w.t.Cleanup(func() { cancel(); <-done; sub.Close() })
	synctest.Wait() // the watcher has read the initial state
	return w
}

// pod returns a pod of a revision of the Deployment web. Revisions are letters in the order of
// their age: a is the oldest.
func pod(revision, pod string, declared ...string) *nodecache.Pod {
	addr := netip.AddrFrom4([4]byte{10, 0, revision[0], pod[0]})
	p := podtest.Cached(revision+pod, "web", ownerKey(revision), addr, 50051)
	p.Name = "web-" + revision + "-" + pod
	p.OwnerName = "ReplicaSet/web-" + revision
	p.Created = time.Date(2026, 5, 1, 12, int(revision[0]), 0, 0, time.UTC)
	if declared != nil {
		p.Declared = []nodecache.Declared{{Port: 50051, Services: declared}}
	}
	return p
}

func ownerKey(revision string) nodecache.OwnerKey {
	return nodecache.OwnerKey{UID: "rs-" + revision, Revision: revision}
}

func info(state nodecache.PortState, services ...string) *nodecache.Info {
	port := nodecache.PortInfo{Port: 50051, State: state}
	for _, name := range services {
		port.Services = append(port.Services, nodecache.Service{Name: name})
	}
	return &nodecache.Info{Ports: []nodecache.PortInfo{port}, Origin: nodecache.OriginSelf, Collected: time.Now()}
}

// addCollected adds a pod, and commits i as its owner's discovery result.
func (w *watcherTest) addCollected(p *nodecache.Pod, i *nodecache.Info) *nodecache.Info {
	w.t.Helper()
	w.dir.UpsertPod(p)
	r, err := w.dir.Begin(p.Owner)
	if err == nil {
		err = w.dir.Commit(r, i)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return i
}

// checkEvents checks that exactly these events were reported since the last call, each as "REASON
// KIND/NAME SERVICES".
func (w *watcherTest) checkEvents(want ...string) {
	w.t.Helper()
	time.Sleep(time.Second) // time of the synctest bubble
	synctest.Wait()
	var got []string
	for _, s := range w.events {
		f := strings.SplitN(s, " ", 3)
		_, services, _ := strings.Cut(f[2], ": ")
		if f[0] == report.ReasonClaimed {
			services, _, _ = strings.Cut(strings.TrimPrefix(f[2], "gRPC service "), " ")
		}
		got = append(got, f[0]+" "+f[1]+" "+services)
	}
	slices.Sort(got)
	if w.events = nil; !slices.Equal(got, want) {
		w.t.Errorf("events %q, want %q", got, want)
	}
}

func (w *watcherTest) checkChange(revision, previous string, added, dropped []string) {
	w.t.Helper()
	want := report.Change{Added: added, Dropped: dropped}
	if previous != "" {
		want.Previous = ownerKey(previous)
	}
	if got := w.watcher.Change(ownerKey(revision)); fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("change of %s: %+v, want %+v", revision, got, want)
	}
}

func (w *watcherTest) countChanges(kind string) float64 {
	w.t.Helper()
	return measure.Metric(w.t, w.registry, "fingerpost_contract_changes_total", kind)
}

func runInBubble(t *testing.T, run func(w *watcherTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { run(newWatcherTest(t)) })
}

func TestRolloutThatChangesServicesIsReportedOnce(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart", "shop.Old"))
		w.startWatcher().checkEvents()
		w.dir.UpsertPod(pod("b", "1"))
		w.checkEvents() // the owner is not collected yet
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.Cart", "shop.New"))
		w.checkEvents("ServicesAdded ReplicaSet/web-b shop.New", "ServicesDropped ReplicaSet/web-b shop.Old")
		w.checkChange("b", "a", []string{"shop.New"}, []string{"shop.Old"})
		w.checkChange("a", "", nil, nil)

		w.dir.UpsertPod(pod("b", "2"))
		w.dir.RemovePod("a1")
		w.checkEvents()
		w.dir.RemovePod("b1") // the last pod is removed and comes back
		w.dir.RemovePod("b2")
		w.dir.UpsertPod(pod("b", "2"))
		w.checkEvents()
		w.dir.Expire(time.Now().Add(time.Hour)) // the directory forgets the old revision
		w.checkEvents()
		w.checkChange("b", "a", []string{"shop.New"}, []string{"shop.Old"})
		if a, d := w.countChanges("added"), w.countChanges("dropped"); a != 1 || d != 1 {
			t.Errorf("counted %v added, %v dropped", a, d)
		}
	})
}

// Declared services stay known after their pods are deleted, as collected services do.
func TestDeclaredServicesAreComparedAfterTheOldPodsAreDeleted(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.dir.UpsertPod(pod("a", "1", "shop.Cart", "shop.Old"))
		w.startWatcher().checkEvents()
		w.dir.RemovePod("a1")
		w.dir.UpsertPod(pod("b", "1", "shop.Cart"))
		w.checkEvents("ServicesDropped ReplicaSet/web-b shop.Old")
	})
}

func TestDifferencesAtTheStartAreNotReported(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Old"))
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.New"))
		w.startWatcher().checkEvents()
		w.checkChange("b", "a", []string{"shop.New"}, []string{"shop.Old"})
	})
}

// Differences between revisions in the checkpoint were reported before the restart. A revision
// that is not in the checkpoint is new, and is reported.
func TestRestartReportsEachDifferenceOnce(t *testing.T) {
	saved := func(revision string, i *nodecache.Info) nodecache.SavedInfo {
		return nodecache.SavedInfo{Key: ownerKey(revision), Name: "ReplicaSet/web-" + revision, Workload: pod("a", "1").Workload, Info: i}
	}
	runInBubble(t, func(w *watcherTest) {
		w.dir.Restore([]nodecache.SavedInfo{
			saved("a", info(nodecache.PortServes, "shop.Old")), saved("b", info(nodecache.PortServes, "shop.New")),
		}, time.Now())
		w.dir.UpsertPod(pod("b", "1"))
		w.startWatcher().checkEvents()
		w.checkChange("b", "a", []string{"shop.New"}, []string{"shop.Old"})
	})
	runInBubble(t, func(w *watcherTest) {
		w.dir.Restore([]nodecache.SavedInfo{saved("a", info(nodecache.PortServes, "shop.Old"))}, time.Now())
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.New"))
		w.startWatcher().checkEvents("ServicesAdded ReplicaSet/web-b shop.New", "ServicesDropped ReplicaSet/web-b shop.Old")
	})
}

func TestUnknownServicesAreNotReportedAsDropped(t *testing.T) {
	for _, state := range []nodecache.PortState{nodecache.PortNoReflection, nodecache.PortDenied, nodecache.PortTLS, nodecache.PortNotGRPC} {
		runInBubble(t, func(w *watcherTest) {
			w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart"))
			w.startWatcher()
			w.addCollected(pod("b", "1"), info(state))
			w.checkEvents()
			// The next revision is compared with the last one whose services are known.
			w.addCollected(pod("c", "1"), info(nodecache.PortServes, "shop.Cart"))
			w.checkEvents()
		})
	}
	runInBubble(t, func(w *watcherTest) {
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart"))
		w.startWatcher()
		w.addCollected(pod("b", "1"), info(nodecache.PortEmpty)) // the server reported that it has no services
		w.checkEvents("ServicesDropped ReplicaSet/web-b shop.Cart")
	})
}

// A revision without a discovery result is skipped. The next revision is compared with the one before it.
func TestRevisionWithoutAnAnswerIsSkipped(t *testing.T) {
	for _, how := range []string{"denied", "failed", "not asked yet"} {
		runInBubble(t, func(w *watcherTest) {
			w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart", "shop.Old"))
			w.startWatcher()
			switch how {
			case "denied":
				w.addCollected(pod("b", "1"), info(nodecache.PortDenied))
			case "failed":
				w.dir.UpsertPod(pod("b", "1"))
				r, err := w.dir.Begin(ownerKey("b"))
				if err == nil {
					err = w.dir.Fail(r, "refused", time.Now().Add(time.Minute))
				}
				if err != nil {
					t.Fatal(err)
				}
			default:
				w.dir.UpsertPod(pod("b", "1"))
			}
			w.checkEvents()
			w.dir.RemovePod("a1")
			w.addCollected(pod("c", "1"), info(nodecache.PortServes, "shop.Cart", "shop.New"))
			if how == "not asked yet" { // the result for revision b may still arrive
				w.checkEvents()
				w.checkChange("c", "", nil, nil)
				return
			}
			w.checkEvents("ServicesAdded ReplicaSet/web-c shop.New", "ServicesDropped ReplicaSet/web-c shop.Old")
			w.checkChange("c", "a", []string{"shop.New"}, []string{"shop.Old"})
		})
	}
}

func TestOwnerThatDropsServicesIsReported(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		was := w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart", "shop.Old"))
		w.startWatcher().checkEvents()
		revise := func(services ...string) {
			now := info(nodecache.PortServes, services...)
			o := w.dir.Owner(ownerKey("a"))
			if err := w.dir.CommitIfUnchanged(nodecache.Reservation{Key: o.Key, Generation: o.Generation}, was, now); err != nil {
				t.Fatal(err)
			}
			was = now
		}
		revise("shop.Cart")
		w.checkEvents("ServicesDropped ReplicaSet/web-a shop.Old")
		w.checkChange("a", "a", nil, []string{"shop.Old"})
		revise("shop.Cart", "shop.Old")
		w.checkEvents()
		w.checkChange("a", "", nil, nil)
		revise("shop.Cart")
		w.checkEvents() // a service that is dropped again is not reported again
	})
}

func TestRollbackIsReported(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Old"))
		w.startWatcher()
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.New"))
		w.checkEvents("ServicesAdded ReplicaSet/web-b shop.New", "ServicesDropped ReplicaSet/web-b shop.Old")
		w.dir.RemovePod("a1")
		back := pod("a", "2")
		back.Created = pod("c", "1").Created
		w.dir.UpsertPod(back)
		w.checkEvents("ServicesAdded ReplicaSet/web-a shop.Old", "ServicesDropped ReplicaSet/web-a shop.New")
		w.dir.RemovePod("b1")
		w.checkEvents()
	})
	runInBubble(t, func(w *watcherTest) {
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.A"))
		w.startWatcher()
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.B"))
		w.checkEvents("ServicesAdded ReplicaSet/web-b shop.B", "ServicesDropped ReplicaSet/web-b shop.A")
		w.addCollected(pod("c", "1"), info(nodecache.PortServes, "shop.C"))
		w.checkEvents("ServicesAdded ReplicaSet/web-c shop.C", "ServicesDropped ReplicaSet/web-c shop.B")
		w.dir.RemovePod("b1")
		back := pod("b", "2")
		back.Created = pod("d", "1").Created
		w.dir.UpsertPod(back)
		w.checkEvents("ServicesAdded ReplicaSet/web-b shop.B", "ServicesDropped ReplicaSet/web-b shop.C")
		w.checkChange("b", "c", []string{"shop.B"}, []string{"shop.C"})
	})
}

func TestFirstRevisionIsNotReported(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.startWatcher()
		p := pod("a", "1", "shop.Declared")
		p.Hints = append(p.Hints, nodecache.GRPCPort{Port: 50052, Why: "port name"})
		w.dir.UpsertPod(p)
		w.checkEvents()
		found := info(nodecache.PortServes, "shop.Cart")
		found.Ports[0].Port = 50052
		w.addCollected(p, found)
		w.checkEvents()
	})
}

// The watcher remembers the age of a revision that has no pods any more.
func TestRevisionWithoutPodsKeepsItsAge(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.startWatcher()
		for minute, p := range []*nodecache.Pod{pod("z", "1", "shop.Z"), pod("y", "1", "shop.Y"), pod("x", "1", "shop.X")} {
			p.Created = time.Date(2026, 5, 1, 12, minute, 0, 0, time.UTC)
			w.dir.UpsertPod(p)
			synctest.Wait()
			time.Sleep(time.Second)
			if minute < 2 {
				w.dir.RemovePod(p.UID)
			}
		}
		w.checkEvents("ServicesAdded ReplicaSet/web-x shop.X", "ServicesAdded ReplicaSet/web-y shop.Y",
			"ServicesDropped ReplicaSet/web-x shop.Y", "ServicesDropped ReplicaSet/web-y shop.Z")
	})
}

// The previous revision is the next older one, in whatever order the revisions are collected.
func TestAgeOrdersRevisions(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.startWatcher()
		w.addCollected(pod("c", "1"), info(nodecache.PortServes, "shop.Cart"))
		w.addCollected(pod("b", "1"), info(nodecache.PortServes, "shop.Cart", "shop.B"))
		w.addCollected(pod("a", "1"), info(nodecache.PortServes, "shop.Cart", "shop.A"))
		w.checkEvents("ServicesAdded ReplicaSet/web-b shop.B", "ServicesDropped ReplicaSet/web-b shop.A", "ServicesDropped ReplicaSet/web-c shop.B")
	})
}

func TestConflictingProviderIsReportedOnce(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		other := func(uid string) *nodecache.Pod {
			p := pod("x", uid, "shop.Cart", "shop.Mine")
			p.OwnerName, p.Workload.Name = "ReplicaSet/zoo-x", "zoo"
			return p
		}
		w.dir.UpsertPod(pod("a", "1", "shop.Cart"))
		w.startWatcher().checkEvents()
		w.dir.UpsertPod(other("1"))
		w.checkEvents("ServiceClaimed ReplicaSet/zoo-x shop.Cart")
		w.dir.UpsertPod(other("2"))
		w.dir.UpsertPod(pod("a", "2", "shop.Cart"))
		w.checkEvents()
		// A new revision of the provider is not reported. A new revision of the conflicting
		// provider is.
		w.dir.UpsertPod(pod("b", "1", "shop.Cart"))
		w.checkEvents()
		next := other("3")
		next.Owner, next.OwnerName = ownerKey("y"), "ReplicaSet/zoo-y"
		next.Created = next.Created.Add(time.Minute)
		w.dir.UpsertPod(next)
		w.checkEvents("ServiceClaimed ReplicaSet/zoo-y shop.Cart")
	})
}

func TestConflictingProviderWaitsForACallByName(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		other := pod("x", "1", "shop.Cart", "shop.Stock")
		other.OwnerName, other.Workload.Name = "ReplicaSet/zoo-x", "zoo"
		w.dir.UpsertPod(pod("a", "1", "shop.Cart", "shop.Stock"))
		w.waitsForCalls = true
		w.startWatcher()
		call := func() {
			w.watcher.NoteCallByName("prod", "shop.Cart")
			time.Sleep(5 * time.Second)
		}
		for range 2 {
			w.dir.UpsertPod(other)
			time.Sleep(time.Minute)
			w.checkEvents()
			call()
			w.checkEvents("ServiceClaimed ReplicaSet/zoo-x shop.Cart")
			call()
			w.dir.RemovePod(other.UID)
			w.checkEvents()
		}
	})
}

func TestIgnoredAnnotationsAreReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatcherTest(t)
		bad := func(revision, name string, texts ...string) {
			p := pod(revision, name, "pkg.A")
			p.Ignored = texts
			w.dir.UpsertPod(p)
		}
		bad("a", "1", "annotation x: 1")
		w.startWatcher()
		w.checkEvents("AnnotationIgnored ReplicaSet/web-a 1")
		bad("a", "2", "annotation x: 1")
		w.checkEvents()
		bad("a", "2", "annotation x: 1", "annotation y: 2")
		w.checkEvents("AnnotationIgnored ReplicaSet/web-a 2")
		bad("b", "1", "annotation x: 1")
		w.checkEvents("AnnotationIgnored ReplicaSet/web-b 1")
		bad("b", "1")
		w.checkEvents()
	})
}
