//go:build !faults

package certificates

import "time"

// tokenAge returns [defaultTokenAge], except in test builds with the "faults" tag; see fault_inject.go.
func tokenAge() time.Duration { return defaultTokenAge }
