package explain

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// bypassPending is the [Bypassing.Reason] of connections that are about to be reset.
const bypassPending = "pending"

// Bypassing is a pod's open connections to one destination that bypass its sidecar, although they would be proxied now.
type Bypassing struct {
	Destination netip.AddrPort `json:"destination"`
	Connections int            `json:"connections"`
	// Since is when the agent found the first connection.
	Since time.Time `json:"since"`
	// Reason is a stable code for why the connections are still open. Cause and Fix are human-readable.
	Reason string `json:"reason"`
	Cause  string `json:"cause"`
	Fix    string `json:"fix"`
}

// String returns the connections and the cause in one line.
func (b Bypassing) String() string {
	return fmt.Sprintf("the sidecar is bypassed by %s to %s: %s", format.Plural(b.Connections, "connection"), b.Destination, b.Cause)
}

func (b Bypassing) problem() diagnosis.Problem {
	kind := diagnosis.SidecarBypassed
	if b.Reason == bypassPending {
		kind = diagnosis.ResetPending
	}
	return kind.Raise("%s", b).Advising(b.Fix)
}
