//go:build integration

package agent_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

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
