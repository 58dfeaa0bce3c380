package balance

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// reportLoads sends a namespace's load report for three pods.
func (f *fixture) reportLoads(namespace string, change func(pod int, l *Load)) {
	loads := make([]Load, 3)
	for pod := range loads {
		loads[pod] = Load{Addr: podAddr(pod, 0), End: time.Now(), Interval: 100 * ms, Started: 2, OK: 2}
		change(pod, &loads[pod])
	}
	f.ObserveLoads(namespace+"/web", loads)
}

func TestForgedLoadsChangeNothingForAnotherNamespace(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		random := rand.New(rand.NewPCG(1, 1))
		count := func() uint32 { return math.MaxInt32 >> random.IntN(40) }
		for range 100 {
			f.reportLoads("shop", func(int, *Load) {})
			f.reportLoads("liar", func(pod int, l *Load) {
				if pod == 0 {
					l.OK, l.NotOK = 0, 2
				}
			})
			for range 20 {
				f.reportLoads("noise", func(_ int, l *Load) {
					l.Cluster, l.Started, l.OK, l.NotOK, l.InProgress = fmt.Sprint(count()), count(), count(), count(), count()
				})
			}
			time.Sleep(100 * ms)
		}
		f.wantLowered("liar", 0)
		f.wantLowered("shop")
		if pod := f.pod(0); pod.Proxyless.NotOK != 200 || pod.Calls+pod.Failures+pod.Rejected > 0 {
			t.Errorf("want 200 calls that were not OK, apart from the sidecars' calls: %+v", pod)
		}
	})
}

func TestStreamsThatOpenLaterLowerNoWeight(t *testing.T) {
	withFixture(t, 3, func(_ *testing.T, f *fixture) {
		var streams uint32
		for report := range 900 {
			f.reportLoads("shop", func(pod int, l *Load) {
				if pod == 0 {
					opened := uint32(oneIf(report > 300 && report%10 == 0) + 50*oneIf(report == 200))
					streams += opened
					l.Started, l.InProgress = l.Started+opened, streams
				}
			})
			time.Sleep(100 * ms)
			f.wantLowered("shop")
		}
	})
}
