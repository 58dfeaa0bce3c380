package publish

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLoadsPauseForAsLongAsTheyTook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resumed, rebuilds := make(chan time.Time, 10), 0
		p := loadPacer{resume: func() { resumed <- time.Now() }, pauses: map[string]*loadPause{}}
		p.pace("shop", func() { time.Sleep(time.Second) })
		ended := time.Now()
		for range 5 {
			p.pace("shop", func() { rebuilds++ })
		}
		p.pace("bank", func() { rebuilds++ })
		if rebuilds != 1 {
			t.Errorf("%d rebuilds during the pause, want only that of another namespace", rebuilds)
		}
		if at := <-resumed; at.Sub(ended) != time.Second {
			t.Errorf("resumed after %v", at.Sub(ended))
		}
		p.pace("shop", func() { rebuilds++ })
		synctest.Wait()
		if rebuilds != 2 || len(resumed) > 0 {
			t.Errorf("%d rebuilds and %d further timers after the pause", rebuilds, len(resumed))
		}
	})
}
