package collect

import (
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Each port of an owner gets at most maxConnections connections per connectionWindow. Some servers block hosts that
// repeatedly connect without sending a valid request.
const (
	maxConnections   = 5
	connectionWindow = time.Hour
)

type ownerPort struct {
	owner nodecache.OwnerKey
	port  uint16
}

// connectionLog holds the times of the last maxConnections connections, oldest first.
// Collector.mu protects it.
type connectionLog map[ownerPort][]time.Time

// nextAllowed returns when the next connection may be made; the zero time means now.
func (l connectionLog) nextAllowed(p ownerPort, now time.Time) time.Time {
	if times := l[p]; len(times) == maxConnections && times[0].Add(connectionWindow).After(now) {
		return times[0].Add(connectionWindow)
	}
	return time.Time{}
}

func (l connectionLog) add(p ownerPort, at time.Time) {
	times := append(l[p], at)
	l[p] = times[max(0, len(times)-maxConnections):]
}

func (l connectionLog) removeExpired(now time.Time) {
	for p, times := range l {
		if now.Sub(times[len(times)-1]) > connectionWindow {
			delete(l, p)
		}
	}
}

// hasAny reports whether the log has a connection to one of the owner's given ports.
func (l connectionLog) hasAny(owner nodecache.OwnerKey, ports map[uint16]int) bool {
	for port := range ports {
		if len(l[ownerPort{owner, port}]) > 0 {
			return true
		}
	}
	return false
}
