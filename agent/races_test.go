//go:build integration

package agent_test

import (
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// races is how often each race is run. concurrentRaces is how many run at the same time.
const (
	races           = 1000
	concurrentRaces = 100
)

// runRaces runs a race many times on one agent, each time with a new owner. All components are real, from the API
// server watch to the responses on the ADS socket.
func runRaces(t *testing.T, race func(w *wiredAgent, n int) error) {
	w := newWiredAgent(t)
	w.start()
	var services []string
	for n := range races {
		services = append(services, serviceOf(n))
	}
	w.waitReady(true)
	w.subscribe(services...)
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, concurrentRaces)
	for n := range races {
		slots <- struct{}{}
		if t.Failed() {
			return
		}
		running.Go(func() {
			if err := race(w, n); err != nil {
				t.Errorf("race %d: %v", n, err)
			}
			<-slots
		})
	}
}

// runAtOnce starts the functions as simultaneously as possible, and waits for them.
func runAtOnce(fs ...func()) {
	var wg sync.WaitGroup
	begin := make(chan struct{})
	for _, f := range fs {
		wg.Go(func() { <-begin; f() })
	}
	close(begin)
	wg.Wait()
}

// racePods returns pods of a race and their addresses.
func (w *wiredAgent) racePods(n, count int) (pods []*corev1.Pod, addrs []string) {
	for i := range count {
		pods = append(pods, w.pod(n, i))
		addrs = append(addrs, podIP(n, i))
	}
	return pods, addrs
}

// createAtOnce creates the pods concurrently.
func (w *wiredAgent) createAtOnce(pods ...*corev1.Pod) {
	var fs []func()
	for _, p := range pods {
		fs = append(fs, func() { w.api.put(p) })
	}
	runAtOnce(fs...)
}

// firstError calls the functions until one returns an error.
func firstError(steps ...func() error) error {
	for _, s := range steps {
		if err := s(); err != nil {
			return err
		}
	}
	return nil
}

// All pods of an owner are created concurrently. The agent queries only one of them.
func TestPodsCreatedAtOnceCauseOneCollect(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 10)
		w.createAtOnce(pods...)
		return firstError(
			func() error { return w.waitEndpoints(serviceOf(n), addrs...) },
			func() error { return w.checkDialedOnce(n) },
		)
	})
}

// The first pods that the agent queries refuse connections, while all others are created.
// The agent queries one more pod, not all.
func TestPodsCreatedDuringAFailedCollectCauseOneMore(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 10)
		release := w.pods.holdAnswers(n)
		defer release()
		w.pods.refuseDials(n, 3) // the number of pods that one attempt queries
		w.createAtOnce(pods...)
		if err := firstError(
			func() error { return w.pods.waitQueried(n) },
			func() error { return w.waitPods(ownerOf(n), len(pods)) },
			func() error { return w.checkDialedOnce(n) },
		); err != nil {
			return err
		}
		release()
		if err := w.waitEndpoints(serviceOf(n), addrs...); err != nil {
			return err
		}
		if got := w.pods.dials(n); got != 4 {
			return fmt.Errorf("%d dials, want three that fail and one", got)
		}
		return nil
	})
}

// Pods are created while the first one is being queried, and just as it responds.
func TestPodsCreatedDuringACollectAreServed(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 4)
		release := w.pods.holdAnswers(n)
		defer release()
		w.createAtOnce(pods[:2]...)
		if err := firstError(func() error { return w.pods.waitQueried(n) }, func() error { return w.waitPods(ownerOf(n), 2) }); err != nil {
			return err
		}
		runAtOnce(release, func() { w.createAtOnce(pods[2:]...) })
		return firstError(
			func() error { return w.waitEndpoints(serviceOf(n), addrs...) },
			func() error { return w.checkDialedOnce(n) },
		)
	})
}

// Views returned by the directory are immutable, which the race detector verifies.
func TestViewsOfTheDirectoryDoNotChange(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 3)
		svc, slice := w.service(n, pods...)
		stop := make(chan struct{})
		read := make(chan error, 1)
		go func() { read <- w.checkViewsStay(n, stop) }()
		runAtOnce(
			func() { w.createAtOnce(pods...) },
			func() { w.api.put(svc); w.api.put(slice) },
		)
		w.api.remove(pods[0])
		err := w.waitEndpoints(serviceOf(n), addrs[1:]...)
		close(stop)
		return firstError(func() error { return <-read }, func() error { return err })
	})
}

// Two routes to one owner are created while its last pod is deleted and another is created.
func TestRoutesCreatedWhileTheLastPodIsReplacedAreKept(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 2)
		svc, slice := w.service(n, pods[0])
		w.api.put(svc)
		w.api.put(slice)
		w.api.put(pods[0])
		if err := w.waitEndpoints(serviceOf(n), addrs[0]); err != nil {
			return err
		}
		route := func(name string) func() {
			return func() {
				_ = w.dir.UpsertRoute(&nodecache.Route{
					UID: fmt.Sprint(name, n), Generation: 1, Namespace: "prod", Name: fmt.Sprint(name, n),
					Rules: []nodecache.RouteRule{{
						Matches:  []nodecache.RouteMatch{{Verb: "GET", Path: "/" + name}},
						Backends: []nodecache.RouteBackend{{Service: nodecache.Name{Namespace: "prod", Name: svc.Name}, Weight: 1}},
					}},
				})
			}
		}
		_, both := w.service(n, pods...)
		runAtOnce(route("a"), route("b"), func() { w.api.remove(pods[0]) }, func() { w.api.put(pods[1]) }, func() { w.api.put(both) })
		if err := w.waitEndpoints(serviceOf(n), addrs[1]); err != nil {
			return err
		}
		routed := func() bool {
			var paths []string
			for _, e := range w.dir.Owner(ownerOf(n)).Routes {
				paths = append(paths, e.Path)
			}
			slices.Sort(paths)
			return slices.Equal(paths, []string{"/a", "/b"})
		}
		if err := w.waitDirectory(routed); err != nil {
			return fmt.Errorf("routes %+v: %w", w.dir.Owner(ownerOf(n)).Routes, err)
		}
		return w.checkDialedOnce(n)
	})
}

// The last old pod is deleted just as the first new one is created. The owner must stay known, or discovery must be in
// progress.
func TestPodCreatedWhileTheLastOneIsDeletedIsServed(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 2)
		inProgress := n%2 == 0
		release := w.pods.holdAnswers(n)
		defer release()
		w.api.put(pods[0])
		if err := w.pods.waitQueried(n); err != nil {
			return err
		}
		if !inProgress {
			release()
			if err := w.waitEndpoints(serviceOf(n), addrs[0]); err != nil {
				return err
			}
		}
		runAtOnce(release, func() { w.api.remove(pods[0]) }, func() { w.api.put(pods[1]) })
		if err := w.waitEndpoints(serviceOf(n), addrs[1]); err != nil {
			return err
		}
		// An owner is queried again only if its last pod was deleted during discovery.
		if got := w.pods.dials(n); got > 2 || got > 1 && !inProgress {
			return fmt.Errorf("%d dials", got)
		}
		return nil
	})
}

// The watches of pods, Services and EndpointSlices report one owner at the same time.
func TestPodsServiceAndSliceCreatedAtOnceCauseOneCollect(t *testing.T) {
	runRaces(t, func(w *wiredAgent, n int) error {
		pods, addrs := w.racePods(n, 3)
		if n%2 == 0 {
			// Only the Service marks the port as gRPC.
			for _, p := range pods {
				p.Spec.Containers[0].Ports[0].Name = "api"
			}
		}
		svc, slice := w.service(n, pods...)
		runAtOnce(
			func() { w.createAtOnce(pods...) },
			func() { w.api.put(svc) },
			func() { w.api.put(slice) },
		)
		if err := firstError(func() error { return w.waitEndpoints(serviceOf(n), addrs...) }, func() error { return w.checkDialedOnce(n) }); err != nil {
			return err
		}
		behind := func() bool {
			for _, m := range w.dir.Owner(ownerOf(n)).Pods {
				if len(m.Endpoints) != 1 {
					return false
				}
			}
			return true
		}
		return w.waitDirectory(behind)
	})
}

// Readiness waits for one discovery per owner in the initial list, not one per pod.
func TestReadinessWaitsOnceForEachOwnerOfTheFirstList(t *testing.T) {
	const starts, owners, replicas = 10, 100, 3
	for n := range starts {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			w := newWiredAgent(t)
			var services []string
			for n := range owners {
				services = append(services, serviceOf(n))
				for i := range replicas {
					w.api.put(w.pod(n, i))
				}
			}
			release := w.pods.holdAnswers(n)
			defer release()
			w.start()
			if err := w.pods.waitQueried(n); err != nil {
				t.Fatal(err)
			}
			rig.Eventually(t, soon, func() error {
				st, err := w.status()
				if err == nil && (st.Owners["known"] != owners-1 || st.Owners["collecting"] != 1 || st.Pods != owners*replicas) {
					err = fmt.Errorf("status %+v", st)
				}
				return err
			})
			w.waitReady(false)
			release()
			w.waitReady(true)
			w.subscribe(services...)
			for n := range owners {
				_, addrs := w.racePods(n, replicas)
				if err := firstError(func() error { return w.waitEndpoints(serviceOf(n), addrs...) }, func() error { return w.checkDialedOnce(n) }); err != nil {
					t.Fatalf("owner %d: %v", n, err)
				}
			}
		})
	}
}

// checkViewsStay reads views of a race's owner until stop is closed, and returns an error if
// one has changed since.
func (w *wiredAgent) checkViewsStay(n int, stop <-chan struct{}) error {
	type seen struct {
		o    *nodecache.Owner
		text string
	}
	if err := w.waitDirectory(func() bool { return w.dir.Owner(ownerOf(n)) != nil }); err != nil {
		return err
	}
	var views []seen
	for len(views) < 100 && !notify.IsClosed(stop) {
		if o := w.dir.Owner(ownerOf(n)); o != nil {
			views = append(views, seen{o, fmt.Sprintf("%+v", *o)})
		}
		runtime.Gosched()
	}
	<-stop
	for _, v := range views {
		if now := fmt.Sprintf("%+v", *v.o); now != v.text {
			return fmt.Errorf("a view changed from %s to %s", v.text, now)
		}
	}
	return nil
}
