//go:build linux

package priority

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

const (
	// window is the number of passes after which a sidecar's samples are judged.
	window = 10
	// A sidecar is starved if it reached its CPU limit in throttledShare of the periods, or if lateProbes passes found
	// it late. Not every probe reaches the worker thread that has the backlog.
	throttledShare = 0.75
	lateProbes     = 3
	// lateAfter is far above the scheduling delay of a sidecar that keeps up on a busy node.
	lateAfter = 200 * time.Millisecond
	// Only a sidecar that waited for a CPU for suspectWait during a pass is probed. CPU pressure alone proves nothing: it
	// is as high for many short waits as for a backlog, and the kernel averages it over the CPUs that a thread visits.
	suspectWait = interval / 20
)

// meter finds out whether a sidecar is short of CPU.
type meter struct {
	last delays // after the last pass

	// The current window.
	began     time.Time
	passes    int
	late      int
	throttled time.Duration

	problem *diagnosis.Problem // of the last window
}

// sample adds a pass, given the container's total delays. It reports whether the sidecar has begun to starve.
func (m *meter) sample(total delays, isLate func() bool) (hasBegun bool) {
	if total.waiting-m.last.waiting >= suspectWait && isLate() {
		m.late++
	}
	m.throttled += total.throttled - m.last.throttled
	m.last = total
	m.passes++
	if m.passes < window {
		return false
	}
	wasStarved := m.problem != nil
	*m = meter{last: total, began: time.Now(), problem: m.diagnose()}
	return m.problem != nil && !wasStarved
}

func (m *meter) diagnose() *diagnosis.Problem {
	switch {
	case m.throttled.Seconds() >= throttledShare*time.Since(m.began).Seconds():
		return new(diagnosis.SidecarStarved.Raise("the sidecar keeps reaching its CPU limit").
			Advising("raise or remove the sidecar's CPU limit (fingerpost.dev/sidecar-cpu-limit)"))
	case m.late >= lateProbes:
		return new(diagnosis.SidecarStarved.Raise("the sidecar waits for a CPU, and takes over %v to respond", lateAfter))
	}
	return nil
}

// respondsLate reports whether the listener of a sidecar's startup probe accepts a connection, but does not respond in
// time. The kernel accepts the connection, so a failure to connect says nothing about Envoy.
func respondsLate(ctx context.Context, address netip.AddrPort) bool {
	dialer := net.Dialer{Timeout: lateAfter}
	conn, err := dialer.DialContext(ctx, "tcp", address.String())
	if err != nil {
		return false
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("GET / HTTP/1.1\r\nHost: fingerpost-agent\r\nConnection: close\r\n\r\n")); err != nil {
		return false
	}
	// If the agent itself was not running at the first deadline, the second read finds the response.
	for _, wait := range []time.Duration{lateAfter, lateAfter / 10} {
		_ = conn.SetReadDeadline(time.Now().Add(wait))
		if _, err := conn.Read(make([]byte, 512)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return false
		}
	}
	return true
}
