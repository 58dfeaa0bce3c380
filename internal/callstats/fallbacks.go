package callstats

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// StatListenerTimeout is the counter that Envoy increments when it stops waiting for its first listeners.
const StatListenerTimeout = "listener_manager.lds.init_fetch_timeout"

// Fallbacks counts what a sidecar sent to the original destination, because its agent was unavailable.
type Fallbacks struct {
	Calls       uint64    `json:"calls"`
	Connections uint64    `json:"connections"`   // passed through
	Last        time.Time `json:"last,omitzero"` // when the agent last saw an increase
	// StartedWithoutAgent is set if the sidecar let its pod start before it had listeners.
	StartedWithoutAgent bool `json:"started_without_agent,omitempty"`
}

// Add adds other to f.
func (f *Fallbacks) Add(other Fallbacks) {
	f.Calls += other.Calls
	f.Connections += other.Connections
	f.StartedWithoutAgent = f.StartedWithoutAgent || other.StartedWithoutAgent
	if other.Last.After(f.Last) {
		f.Last = other.Last
	}
}

// Notes returns a line for each way in which the pod has used the ClusterIP instead of its agent's configuration.
func (f Fallbacks) Notes() (notes []string) {
	if f.StartedWithoutAgent {
		notes = append(notes, "started without an agent; calls skipped load balancing and routes until the agent returned")
	}
	if f.Calls > 0 || f.Connections > 0 {
		notes = append(notes, fmt.Sprintf("%s and %s fell back to the ClusterIP while the agent was unavailable; last reported at %s",
			format.Plural(int(f.Calls), "call"), format.Plural(int(f.Connections), "TCP connection"), format.Age(f.Last)))
	}
	return notes
}
