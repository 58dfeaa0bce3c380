// Package sidecarcost is the CPU formula of docs/reference/sizing.md. "make bench ONLY=sizing/" compares it with
// measurements.
package sidecarcost

// Millicores returns the CPU usage of a sidecar with a rate of small calls per second. The first calls cost most, because
// each wakes Envoy with cold caches. Beyond 1,000, a call costs about as much as in a saturated sidecar.
func Millicores(rate float64) float64 { return min(1.1*rate, 70+0.4*rate, 270+0.2*rate) }
