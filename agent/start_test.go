package agent_test

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

const (
	startOwners   = 60
	startReplicas = 3
)

// newAgentWithPods returns an agent that is not started yet. The API server has 180 pods of 60
// owners.
func newAgentWithPods(t *testing.T) *wiredAgent {
	w := newWiredAgent(t)
	for n := range startOwners {
		for i := range startReplicas {
			w.api.put(w.pod(n, i))
		}
	}
	return w
}

// waitAllPods waits until the directory has all pods and the given number of discovered owners.
func (w *wiredAgent) waitAllPods(known int) {
	w.t.Helper()
	rig.Eventually(w.t, soon, func() error {
		st, err := w.status()
		if err == nil && (st.Pods != startOwners*startReplicas || st.Owners["known"] != known) {
			err = fmt.Errorf("%d pods, owners %v, want %d known", st.Pods, st.Owners, known)
		}
		return err
	})
	for n := range startOwners {
		for i := range startReplicas {
			if p := w.dir.PodAt(addrOf(podIP(n, i))); p == nil || p.Owner != ownerOf(n) {
				w.t.Fatalf("the pod at %s is %v, want one of owner %v", podIP(n, i), p, ownerOf(n))
			}
		}
	}
}

// checkCollectedOnce checks that the agent dialed each owner exactly once.
func (w *wiredAgent) checkCollectedOnce() {
	w.t.Helper()
	for n := range startOwners {
		if err := w.checkDialedOnce(n); err != nil {
			w.t.Errorf("owner %d: %v", n, err)
		}
	}
}

// isReady returns the current response of /ready.
func (w *wiredAgent) isReady() bool {
	w.t.Helper()
	var r agent.Readiness
	if err := getJSON(w.ownAdminSocket(), "/ready", &r); err != nil {
		w.t.Fatal(err)
	}
	return r.Ready
}

// One of 60 servers is slow. The directory has all pods early, but the agent becomes ready only when that server
// responds to its single query.
func TestReadinessWaitsForASlowServerOnce(t *testing.T) {
	w := newAgentWithPods(t)
	release := w.pods.holdAnswers(7)
	defer release()
	w.start()
	if err := w.pods.waitQueried(7); err != nil {
		t.Fatal(err)
	}
	w.waitAllPods(startOwners - 1)
	if w.isReady() {
		t.Error("ready before the slow server has answered")
	}
	w.checkCollectedOnce()
	release()
	w.waitReady(true)
	w.checkCollectedOnce()
}

// All servers are slow. The discovery concurrency limit determines the number of rounds.
func TestReadinessWaitsForAllRoundsOfCollects(t *testing.T) {
	const limit = 12 // one namespace's share
	w := newAgentWithPods(t)
	w.config.Limits.Collect = "16"
	var release []func()
	for n := range startOwners {
		release = append(release, w.pods.holdAnswers(n))
		defer release[n]()
	}
	w.start()
	rounds := 0
	for done := 0; done < startOwners; rounds++ {
		now := min(limit, startOwners-done)
		// The agent queries as many servers as the limit allows.
		var held []int
		rig.Eventually(t, soon, func() error {
			if held = w.pods.heldRaces(); len(held) != now {
				return fmt.Errorf("%d servers are queried in round %d, want %d", len(held), rounds+1, now)
			}
			return nil
		})
		w.waitAllPods(done)
		if w.isReady() {
			t.Fatalf("ready in round %d", rounds+1)
		}
		for _, n := range held {
			release[n]()
		}
		done += now
		w.waitAllPods(done)
	}
	w.waitReady(true)
	if want := (startOwners + limit - 1) / limit; rounds != want {
		t.Errorf("%d rounds, want %d", rounds, want)
	}
	w.checkCollectedOnce()
}
