// Package bubble runs tests in virtual time, with in-memory connections. Virtual time advances only while every
// goroutine is blocked, so a busy machine cannot make a timeout expire, and waiting costs nothing.
package bubble

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// current is the network of the running bubble, or nil.
var current atomic.Pointer[network]

// Run is [synctest.Test] with a network for [Listen] and [Dial]. The test must not be parallel.
func Run(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if !current.CompareAndSwap(nil, &network{listeners: map[string]*listener{}}) {
		t.Fatal("another bubble is running: remove t.Parallel")
	}
	defer current.Store(nil)
	// The race detector can crash if two goroutines of a bubble fire a timer at once (go.dev/issue/78156). It still
	// detects races on one processor.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, f)
}

// Settle waits until all other goroutines of the bubble are blocked, and advances the clock, so that later events
// have later timestamps. Outside [Run], it returns immediately.
func Settle() {
	if current.Load() != nil {
		time.Sleep(time.Microsecond)
	}
}
