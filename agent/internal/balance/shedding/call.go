package shedding

import (
	"math"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

// Call is a unary call that a sidecar has admitted.
type Call struct {
	Cluster, Method string
	Addr            netip.Addr
	Total           time.Duration
	Deadline        time.Duration // the caller's timeout, or 0
	// A call that neither succeeded nor timed out may have skipped the queue.
	Succeeded, TimedOut bool
	sampling.Weight
}

func (c *Call) logLatency() float64 { return math.Log(max(c.Total, time.Millisecond).Seconds()) }

// usedDeadline returns the share of its deadline that the call took, or 0 if it has none.
func (c *Call) usedDeadline() float64 {
	if c.Deadline <= 0 {
		return 0
	}
	return min(max(c.Total.Seconds()/c.Deadline.Seconds(), 0), 1)
}

// hasExpired is false for a quick timeout, with which the server passed on another call's status.
func (c *Call) hasExpired() bool { return c.TimedOut && c.usedDeadline() > 0.5 }
