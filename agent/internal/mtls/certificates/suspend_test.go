package certificates

import (
	"testing"
	"testing/synctest"
	"time"
)

// suspend simulates a suspended machine, whose timers stop while the wall clock advances by d.
func suspend(r *Rotator, d time.Duration) {
	r.issuer.mu.Lock()
	defer r.issuer.mu.Unlock()
	r.opened, r.state.Issued, r.state.Expires = r.opened.Add(-d), r.state.Issued.Add(-d), r.state.Expires.Add(-d)
}

func TestCertificateIsRenewedAfterSuspend(t *testing.T) {
	for name, test := range map[string]struct {
		suspended time.Duration
		isDue     bool
	}{
		"not due": {time.Hour, false},
		"due":     {day / 2, true},
		"expired": {2 * day, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _, connect := start(t)
				r := connect("")
				suspend(r, test.suspended)
				pass(10 * time.Second)
				// The stream's token has aged too, so the renewal needs a new stream.
				if r.State().NeedsToken != test.isDue || s.signed.Load() != 1 {
					t.Fatalf("NeedsToken is %t after %d certificates", r.State().NeedsToken, s.signed.Load())
				}
				if state := connect(r.State().Certificate.Version).State(); state.Certificate == nil || state.Missing {
					t.Errorf("the new stream has no certificate: %v", state.Err)
				}
			})
		})
	}
}
