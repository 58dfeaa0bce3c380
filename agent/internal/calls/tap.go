package calls

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
)

// tapTime is how long a tap stays active after it was requested.
const tapTime = 10 * time.Second

// Tap makes the sidecar of a pod on this node ("namespace/name") report every call individually for tapTime. It ignores
// other pods.
func (r *Receiver) Tap(pod string) {
	if !r.podExists(pod) {
		return
	}
	r.mu.Lock()
	r.taps[pod] = time.Now().Add(tapTime)
	r.mu.Unlock()
	notify.Wake(r.wake)
}

// updateTaps notifies the sidecars whose tap starts or ends, and returns the time until the next tap expires. Only Run
// calls it, which keeps the notifications in order.
func (r *Receiver) updateTaps(on map[string]bool, now time.Time) time.Duration {
	var begin, end []string
	next := time.Duration(math.MaxInt64)
	r.mu.Lock()
	for pod, until := range r.taps {
		if !now.Before(until) {
			delete(r.taps, pod)
			continue
		}
		next = min(next, until.Sub(now))
		if !on[pod] {
			begin = append(begin, pod)
		}
	}
	for pod := range on {
		if _, ok := r.taps[pod]; !ok {
			end = append(end, pod)
		}
	}
	r.mu.Unlock()
	for _, pod := range begin {
		on[pod] = true
		r.setTap(pod, true)
	}
	for _, pod := range end {
		delete(on, pod)
		r.setTap(pod, false)
	}
	return next
}

func (r *Receiver) setTap(pod string, on bool) {
	if r.o.SetTap != nil {
		r.o.SetTap(pod, on)
	}
}
