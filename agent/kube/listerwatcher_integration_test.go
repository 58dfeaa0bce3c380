//go:build integration

package kube

import (
	"errors"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// deadServer fails every request, and records the time.
type deadServer struct {
	// mu protects asked.
	mu    sync.Mutex
	asked []time.Time
}

func (s *deadServer) RoundTrip(*http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = append(s.asked, time.Now())
	return nil, errors.New("dead")
}

// The versions of 200 agents with 50,000 pods expire simultaneously. On average, two lists start per 100 ms. An agent
// without pods lists immediately, and an agent whose last list failed retries soon.
func TestListsOfManySourcesAreSpread(t *testing.T) {
	const agents, window, most = 200, 100 * time.Millisecond, 16
	store := fill(t, 50_000)
	synctest.Test(t, func(t *testing.T) {
		server := &deadServer{}
		c, err := NewCluster(&rest.Config{Host: "http://192.0.2.1", Transport: server}, "test", store, nil)
		if err != nil {
			t.Fatal(err)
		}
		yes := true
		var healths []*watchHealth
		var lists []func()
		for range agents {
			w := c.newResourceWatch("pods", c.pods.client, nil, nil)
			lw := cache.ToListerWatcherWithContext(c.newListerWatcher(w, func(error) {}, nil))
			healths = append(healths, w.health)
			lists = append(lists, func() {
				if w, err := lw.WatchWithContext(t.Context(), metav1.ListOptions{SendInitialEvents: &yes}); err == nil {
					w.Stop()
					t.Error("a dead server lists")
				}
			})
		}
		round := func() []time.Duration {
			server.asked = nil
			began := time.Now()
			var running sync.WaitGroup
			for _, list := range lists {
				running.Go(list)
			}
			running.Wait()
			after := make([]time.Duration, len(server.asked))
			for i, at := range server.asked {
				after[i] = at.Sub(began)
			}
			slices.Sort(after)
			if len(after) != agents {
				t.Fatalf("%d lists", len(after))
			}
			return after
		}
		if after := round(); after[agents-1] != 0 {
			t.Errorf("the first list waits %v", after[agents-1])
		}
		time.Sleep(time.Minute) // the watches work
		for _, h := range healths {
			h.setCurrent(true)
		}
		after := round()
		busiest := 0
		for i, at := range after {
			end, _ := slices.BinarySearch(after, at+window)
			busiest = max(busiest, end-i)
		}
		if last := after[agents-1]; busiest > most || last > 10*time.Second || last < 5*time.Second {
			t.Errorf("%d lists within %v, the last after %v", busiest, window, last)
		}
		t.Logf("%d lists within %v at most, the last after %v", busiest, window, after[agents-1])
		if after := round(); after[agents-1] > time.Second {
			t.Errorf("after a failure a list waits %v", after[agents-1])
		}

		// The version of the checkpoint is rejected after the pods were accepted.
		w := c.newResourceWatch("pods", c.pods.client, nil, nil)
		w.health.setCurrent(true)
		lw := cache.ToListerWatcherWithContext(c.newListerWatcher(w, func(error) {}, &resumption{cluster: c, state: resumeAccepted}))
		began := time.Now()
		_, _ = lw.WatchWithContext(t.Context(), metav1.ListOptions{SendInitialEvents: &yes})
		if d := time.Since(began); d > minRelistSpread {
			t.Errorf("one that holds the pods of a checkpoint waits %v", d)
		}
	})
}
