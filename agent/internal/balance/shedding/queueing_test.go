package shedding

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

func TestMissedDeadlinesAreAnOverloadOnlyIfCallsCanQueue(t *testing.T) {
	const deadline = 50 * time.Millisecond
	for callers, want := range map[int]bool{1: false, 20: true} {
		var o Controller
		sidecar, now := &Sidecar{}, time.Now()
		for range 40 {
			for i := range callers * int(Interval/deadline) {
				o.Add(sidecar, &Call{
					Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 2)}), Total: deadline, Deadline: deadline,
					TimedOut: true, Weight: sampling.Weight{Calls: 1, Stride: 1},
				}, now)
			}
			now = now.Add(Interval)
			o.Update(Interval.Seconds(), true, now)
		}
		if got := o.Report(now) != nil; got != want {
			t.Errorf("with %d calls in flight, an overload is reported: %t", callers, got)
		}
	}
}
