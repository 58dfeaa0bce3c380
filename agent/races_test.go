package agent_test

import (
	"fmt"
	"runtime"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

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

// checkDialedOnce returns an error unless the agent dialed the race's pods exactly once.
func (w *wiredAgent) checkDialedOnce(n int) error {
	if got := w.pods.dials(n); got != 1 {
		return fmt.Errorf("%d dials, want 1", got)
	}
	return nil
}

// checkViewsStay reads views of a race's owner until stop is closed, and returns an error if
// one has changed since.
func (w *wiredAgent) checkViewsStay(n int, stop <-chan struct{}) error {
	type seen struct {
		o    *nodecache.Owner
		text string
	}
	var views []seen
	for {
		select {
		case <-stop:
			for _, v := range views {
				if now := fmt.Sprintf("%+v", *v.o); now != v.text {
					return fmt.Errorf("a view changed from %s to %s", v.text, now)
				}
			}
			return nil
		default:
		}
		if o := w.dir.Owner(ownerOf(n)); o != nil && len(views) < 100 {
			views = append(views, seen{o, fmt.Sprintf("%+v", *o)})
		}
		runtime.Gosched()
	}
}
