package notify_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/fingerpost/fingerpost/internal/notify"
)

// A lost notification leaves a reader blocked, which synctest reports as a deadlock.
func TestEveryReaderSeesTheLastChange(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		const last = 10000
		var signal notify.Signal
		var value atomic.Int64
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				for changed := signal.Changed(); value.Load() < last; changed = signal.Changed() {
					<-changed
				}
			})
		}
		for range last {
			value.Add(1)
			signal.Notify()
		}
		readers.Wait()
	})
}

func TestFlagWakesOnlyForAChange(t *testing.T) {
	var flag notify.Flag
	changed := flag.Changed()
	if flag.Set(false); notify.IsClosed(changed) {
		t.Error("setting the same value woke the waiters")
	}
	if flag.Set(true); !notify.IsClosed(changed) || notify.IsClosed(flag.Changed()) {
		t.Error("a change must close the channels from before it, and no later one")
	}
}

func TestWaitEndsWithTheFlagOrTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flag notify.Flag
		ctx, cancel := context.WithCancel(t.Context())
		results := make(chan bool)
		go func() { results <- flag.Wait(ctx) }()
		go func() { results <- flag.Wait(t.Context()) }()
		synctest.Wait()
		if cancel(); <-results {
			t.Error("Wait returned true for an unset flag")
		}
		if flag.Set(true); !<-results {
			t.Error("Wait returned false for a set flag")
		}
	})
}
