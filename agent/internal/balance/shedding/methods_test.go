package shedding

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

func TestRareMethodsDoNotEvictAFrequentOne(t *testing.T) {
	var ms methods
	call := func(name string) *method {
		c := &Call{Method: name, Total: time.Second, Succeeded: true, Weight: sampling.Weight{Calls: 1, Stride: 1}}
		ms.of(c).add(c, false)
		return ms.of(c)
	}
	for range 100 {
		call("frequent")
	}
	for i := range 3 * maxMethods {
		call(fmt.Sprint(i))
	}
	if usual, _ := call("frequent").usual(); usual != 1 || len(ms) > maxMethods {
		t.Errorf("the usual latency is %v s with %d methods, want 1 s with at most %d", usual, len(ms), maxMethods)
	}
}
