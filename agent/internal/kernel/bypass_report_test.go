package kernel

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestOnlyALastingBypassIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBypassMonitor(&Redirection{}, nil)
		c := bypass.Bypass{Caller: bypass.Caller{Pod: &nodecache.Pod{}}, Reason: bypass.CannotReset, Since: time.Now()}
		b.report.Store(&bypassReport{bypasses: []bypass.Bypass{c, c}})
		time.Sleep(20 * time.Second)
		if got := b.failures(); got != nil {
			t.Errorf("failures after 20s: %v", got)
		}
		time.Sleep(20 * time.Second)
		if got := b.failures(); len(got) != 1 || got[0].Reason != ReasonBypassed || len(got[0].Pods) != 1 {
			t.Errorf("failures after 40s: %v, want one with one pod", got)
		}
	})
}
