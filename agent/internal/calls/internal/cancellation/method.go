package cancellation

import (
	"slices"
	"time"
)

// maxSamples is the number of calls that a method keeps.
const maxSamples = 32

// method has the waits of a caller's latest successful calls in the access log, or its latest [ReportedWait]s. They are
// exact, because histogram buckets cannot separate a slow server's responses from the timeout just above them.
type method struct {
	// waits and isStream are rings. The wait of a stream ends with its first response.
	waits       [maxSamples]time.Duration
	isStream    [maxSamples]bool
	count, next int
	usedAt      time.Time
}

func (m *method) add(wait time.Duration, isStream bool) {
	m.waits[m.next] = wait
	m.isStream[m.next] = isStream
	m.next = (m.next + 1) % maxSamples
	m.count = min(m.count+1, maxSamples)
}

// usualWait returns the 90th percentile of the waits, or 0 if there are none.
func (m *method) usualWait() time.Duration {
	waits := m.waits // a copy
	slices.Sort(waits[:m.count])
	return waits[m.count*9/10]
}

func (m *method) isMostlyStreams() bool {
	streams := 0
	for _, isStream := range m.isStream {
		if isStream {
			streams++
		}
	}
	return streams > m.count/2
}
