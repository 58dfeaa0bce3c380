package samples

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// maxHiddenAttempts limits the attempts that one access log entry can add.
const maxHiddenAttempts = 8

// hiddenAttempts returns the attempts that preceded the one that ended a call. A later attempt is a hedge that lost,
// which says nothing about its pod.
func (v Converter) hiddenAttempts(c *decode.Call, call *balance.Call) (hidden []balance.Call) {
	lastStart := call.Total
	if c.WasSent {
		lastStart = c.AttemptStart
	}
	addrs := c.Tried[:min(v.finalAttempt(c.Tried, call, lastStart), maxHiddenAttempts)]
	if len(addrs) == 0 {
		return nil
	}
	interval := lastStart / time.Duration(len(addrs)) // Envoy has no times for the other attempts
	for i, addr := range addrs {
		a := *call
		a.Addr, a.Hidden, a.Status, a.LooksLikeStream = addr, true, 0, false
		a.Outcome, a.Duration, a.FirstResponse = balance.Failed, interval, 0
		a.Verdict = callstats.VerdictFailure
		if v.isHedgedAfter(addr, interval) {
			a.Outcome, a.Duration = balance.Canceled, call.Total-time.Duration(i)*interval
			a.Verdict = callstats.VerdictCanceled
		}
		hidden = append(hidden, a)
	}
	return hidden
}

// finalAttempt returns the index of the attempt that began at start and ended the call, or 0 if it is not listed.
// That is the last attempt at the call's pod, unless it lasted long enough for hedges, which can go to the same pod.
func (v Converter) finalAttempt(addrs []netip.Addr, call *balance.Call, start time.Duration) (final int) {
	for i, addr := range slices.Backward(addrs) {
		if addr != call.Addr {
			continue
		}
		final = i
		if i == 0 || !v.isHedgedAfter(addr, call.Duration) || v.isHedgedAfter(addr, start/time.Duration(i)) {
			break
		}
	}
	return final
}

// isHedgedAfter reports whether a call to a pod has been hedged after the duration.
func (v Converter) isHedgedAfter(addr netip.Addr, d time.Duration) bool {
	pod := v.Store.At(addr)
	return pod != nil && pod.Policy != nil && pod.Policy.HedgeDelay > 0 && d >= pod.Policy.HedgeDelay*9/10 // timers can be early
}
