//go:build integration

package agent_test

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// While the API server slowly sends 20,000 pods, the agent is live but not ready, and reports why. The kubelet must not
// mistake a slow start for a dead process (istio#50057).
func TestAgentWithASlowPodListIsLiveAndNotReady(t *testing.T) {
	pods := 20_000
	if testing.Short() {
		pods = 2_000
	}
	w := newWiredAgent(t)
	const each = 100
	for i := range pods {
		p := w.pod(i/each, i%each)
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=" + serviceOf(i/each)}
		w.api.put(p)
	}
	stops := map[int]chan struct{}{0: nil, pods / 3: nil, pods - 1: nil, pods: nil} // the last stop is before the bookmark
	reached := make(chan int, len(stops))
	for i := range stops {
		stops[i] = make(chan struct{})
	}
	w.api.beforePod = func(i int) {
		if stop := stops[i]; stop != nil {
			reached <- i
			<-stop
		}
	}
	w.start()
	for range len(stops) {
		at := <-reached
		var live struct{ Live bool }
		if err := getJSON(w.ownAdminSocket(), "/live", &live); err != nil || !live.Live {
			t.Errorf("after %d pods: live: %v, %v", at, live.Live, err)
		}
		var ready agent.Readiness
		if err := getJSON(w.ownAdminSocket(), "/ready", &ready); err != nil || ready.Ready || ready.Reason == "" {
			t.Errorf("after %d pods: %+v, %v", at, ready, err)
		}
		if st, err := w.status(); err != nil || st.Source.Synced || st.Gate != "closed" {
			t.Errorf("after %d pods: %+v, %v", at, st, err)
		}
		close(stops[at])
	}
	rig.Eventually(t, soon, func() error {
		st, err := w.status()
		if err == nil && (st.Pods != pods || st.Gate != "open") {
			err = fmt.Errorf("%d pods, gate %s", st.Pods, st.Gate)
		}
		return err
	})
	w.waitReady(true)
}
