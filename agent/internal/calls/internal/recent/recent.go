// Package recent stores a bounded number of individual calls, for /calls/recent.
package recent

import (
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// maxCalls limits the recorded calls in total, and maxPodCalls per pod.
const maxCalls, maxPodCalls = 4 << 10, 512

// Calls holds the most recent individual calls, by calling pod. It is not safe for concurrent use.
type Calls struct {
	last    uint64 // the last assigned ID
	byPod   map[string][]callstats.Call
	number  int
	usage   fairshare.Usage // by namespace
	dropped time.Time       // the latest end time of any call evicted because of a limit
}

// Add records a call and returns its ID. At the per-pod limit it evicts that pod's oldest call; at the total limit, the
// oldest call of the pod with the most in the namespace with the most.
func (c *Calls) Add(call callstats.Call) uint64 {
	c.last++
	call.ID = c.last
	if c.byPod == nil {
		c.byPod = map[string][]callstats.Call{}
		c.usage = fairshare.Usage{}
	}
	pod := call.Caller.Namespace + "/" + call.Caller.Pod
	if len(c.byPod[pod]) >= maxPodCalls {
		c.drop(pod)
	} else if c.number >= maxCalls {
		c.drop(c.largestPod())
	}
	c.byPod[pod] = append(c.byPod[pod], call)
	c.number++
	c.usage.Add(call.Caller.Namespace, 1)
	return call.ID
}

func (c *Calls) largestPod() (largest string) {
	namespace, _ := c.usage.Largest()
	for pod, calls := range c.byPod {
		if calls[0].Caller.Namespace == namespace && len(calls) > len(c.byPod[largest]) {
			largest = pod
		}
	}
	return largest
}

func (c *Calls) drop(pod string) {
	calls := c.byPod[pod]
	if end := calls[0].End(); end.After(c.dropped) {
		c.dropped = end
	}
	c.remove(pod, 1)
}

// remove removes the first n calls of a pod.
func (c *Calls) remove(pod string, n int) {
	c.usage.Add(c.byPod[pod][0].Caller.Namespace, -n)
	clear(c.byPod[pod][:n]) // let their strings be garbage collected
	c.number -= n
	if c.byPod[pod] = c.byPod[pod][n:]; len(c.byPod[pod]) == 0 {
		delete(c.byPod, pod)
	}
}

// RemoveOld removes the calls that ended more than [callstats.MaxAge] ago.
func (c *Calls) RemoveOld(now time.Time) {
	for pod, calls := range c.byPod {
		old := 0
		for old < len(calls) && now.Sub(calls[old].End()) > callstats.MaxAge {
			old++
		}
		c.remove(pod, old)
	}
}

// EndedAfter returns the calls that ended after a time, in any order. complete is false if such calls were evicted.
func (c *Calls) EndedAfter(from time.Time) (recent []callstats.Call, complete bool) {
	for _, calls := range c.byPod {
		for i := range calls {
			if calls[i].End().After(from) {
				recent = append(recent, calls[i])
			}
		}
	}
	return recent, !c.dropped.After(from)
}
