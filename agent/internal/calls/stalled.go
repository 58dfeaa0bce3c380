package calls

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
)

// IsStalled reports whether the sidecar of a pod ("namespace/name") is connected, but has stopped reporting, as when it
// is frozen.
func (r *Receiver) IsStalled(pod string) (isStalled bool) {
	r.withLedger(func(l *ledger.Ledger) { isStalled = l.IsStalled(pod, time.Now()) })
	return isStalled
}
