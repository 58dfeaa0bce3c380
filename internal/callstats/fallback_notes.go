package callstats

import (
	"fmt"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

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
