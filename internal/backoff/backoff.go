// Package backoff configures [wait.Backoff] for delays that double after each failure.
package backoff

import (
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// doublings is enough for any positive delay to reach its limit.
const doublings = 63

// Doubling returns a backoff whose steps start at first and double up to limit, without jitter.
func Doubling(first, limit time.Duration) wait.Backoff {
	return wait.Backoff{Duration: min(first, limit), Factor: 2, Steps: doublings, Cap: limit}
}

// After returns the step of [Doubling] that follows a number of earlier failures, for callers that store a count.
func After(failures int, first, limit time.Duration) time.Duration {
	b := Doubling(first, limit)
	for range min(failures, doublings) {
		b.Step()
	}
	return b.Step()
}

// Jitter returns a random duration between 50% and 150% of mean.
func Jitter(mean time.Duration) time.Duration { return wait.Jitter(mean/2, 2) }
