package calls

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestDenialSeriesEndWithTheLastPodOfTheirWorkload(t *testing.T) {
	directory := nodecache.New(nodecache.Options{})
	store := kube.NewStore(directory, nil)
	var pods []*kube.Record
	for _, name := range []string{"a", "b"} {
		pod := podtest.ServingPod(name, name, "192.0.2.1")
		pod.Spec.NodeName = "n1"
		podtest.OwnedBy("Job", "sync", "sync")(pod)
		pods = append(pods, kube.Convert(pod))
	}
	store.UpsertAll(pods)
	synctest.Test(t, func(t *testing.T) {
		r := New(Options{
			Node: "n1", Directory: directory, Store: store,
			Health: &health.Registry{}, Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
		})
		var holding notify.Flag
		holding.Set(true)
		go r.Run(t.Context(), &holding)
		expectAfter := func(wait time.Duration, want int) {
			t.Helper()
			time.Sleep(wait)
			synctest.Wait()
			series := make(chan prometheus.Metric, 8)
			r.metrics.limited.Collect(series)
			if r.metrics.refused.Collect(series); len(series) != want {
				t.Errorf("%d series, want %d", len(series), want)
			}
		}
		count := func(pod *kube.Record) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.countDenialsLocked(&pod.Pod, 1, 0, time.Now())
			r.countRateLimitedLocked(&pod.Pod, 1, time.Now())
		}
		count(pods[0])
		store.Remove(pods[0].Namespace, pods[0].Name)
		expectAfter(10*sweepInterval, 3)

		count(pods[1])
		store.Remove(pods[1].Namespace, pods[1].Name)
		expectAfter(ledger.GoneAfter, 3)
		expectAfter(2*sweepInterval, 0)
	})
}
