package collect

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/schedule"
)

func TestSuccessfulCallsCauseOneEarlyRetry(t *testing.T) {
	for class, want := range map[Class]int{Refused: 1, Deadline: 0} {
		fail := func(netip.AddrPort, func()) (Result, error) { return Result{}, &Failure{Class: class} }
		runWithFakeTime(t, Options{}, schedule.Options{}, fail, func(b *collectorTest) {
			b.dir.UpsertPod(testPod("p", "a", "192.0.2.1"))
			before := len(b.connectionsAfter(45 * time.Second))
			for range 10 {
				b.ReportServed(testKey("a"))
				b.connectionsAfter(time.Second)
			}
			if got := len(b.connectionsAfter(0)) - before; got != want {
				t.Errorf("%v: %d more attempts, want %d", class, got, want)
			}
		})
	}
}
