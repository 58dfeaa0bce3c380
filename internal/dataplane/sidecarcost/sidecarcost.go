// Package sidecarcost is the sizing formula of docs/reference/sizing.md. "make bench ONLY=sizing/" compares it with
// measurements.
package sidecarcost

// Millicores returns the CPU usage of a sidecar with a rate of small calls per second. The first calls cost most, because
// each wakes Envoy with cold caches. Beyond 1,000, a call costs about as much as in a saturated sidecar.
func Millicores(rate float64) float64 { return min(1.1*rate, 70+0.4*rate, 270+0.2*rate) }

// Usage is what a sidecar needs memory for, apart from buffers.
type Usage struct {
	Services, Pods     int // that it calls; a pod counts once per worker that calls it
	Rules, Backends    int // that the sidecar has loaded
	Connections        int // inbound mTLS connections, and tunnels other than InboundGRPCTunnels
	InboundGRPCTunnels int
}

// Mebibytes returns the sidecar's memory.
func (u Usage) Mebibytes() float64 {
	return 18 + 0.15*float64(u.Services) + 0.03*float64(u.Pods) + 0.035*float64(u.Rules) + 0.1*float64(u.Backends) +
		0.035*float64(u.Connections) + 0.11*float64(u.InboundGRPCTunnels)
}
