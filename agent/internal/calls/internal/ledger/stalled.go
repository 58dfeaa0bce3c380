package ledger

import (
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// minStall is the time without a flush after which a connected sidecar counts as stalled. Envoy flushes also when it is idle.
const minStall = 4 * callstats.FlushInterval

// IsStalled reports whether a pod's sidecar has stopped flushing, although it did so regularly and is still connected.
func (l *Ledger) IsStalled(pod string, now time.Time) (isStalled bool) {
	for _, sc := range l.sidecars[pod] {
		if now.Sub(sc.seen) < minStall {
			return false
		}
		if sc.stream != nil && sc.isRegular {
			isStalled = true
		}
	}
	return isStalled
}
