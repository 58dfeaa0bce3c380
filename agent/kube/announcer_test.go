package kube_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/kube"
)

func TestFirstPauseOfAnnouncersGrowsWithTheirNumber(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name     string
		agents   int // 0: not known
		pause    time.Duration
		from, to time.Duration
	}{
		{"unknown number", 0, kube.FirstPause, 250 * ms, 750 * ms},
		{"small cluster", 100, kube.FirstPause, 5 * ms, 15 * ms},
		{"large cluster", 5000, kube.FirstPause, 250 * ms, 750 * ms},
		{"never longer", 150000, kube.FirstPause, 250 * ms, 750 * ms},
		{"after a failure", 100, time.Second, 500 * ms, 1500 * ms},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, err := kube.NewAnnouncer(&rest.Config{Host: "127.0.0.1"}, kube.AnnouncerOptions{})
				if err != nil {
					t.Fatal(err)
				}
				var pauses []time.Duration
				for range 200 {
					if test.agents > 0 {
						a.SetMaxAgents(test.agents)
					}
					begun := time.Now()
					a.Wait(t.Context(), test.pause)
					pauses = append(pauses, time.Since(begun))
				}
				if from, to := slices.Min(pauses), slices.Max(pauses); from < test.from || to > test.to || to-from < (test.to-test.from)/2 {
					t.Errorf("pauses last from %v to %v, want them spread from %v to %v", from, to, test.from, test.to)
				}
			})
		})
	}
}
