package liveness

import "time"

const (
	// announcementAge is the maximum age of an announcement on arrival.
	announcementAge = 30 * time.Second
	// clockDifference is the tolerated clock skew between nodes. An announcement from further in the future is ignored,
	// because it would make later announcements look old.
	clockDifference = 5 * time.Second
)

// announcement is the latest time at which any agent reached the API server after an outage. Agents gossip it,
// forwarding a time only if it is newer than all previous ones, so propagation terminates. The zero value is ready to
// use. It is not safe for concurrent use.
type announcement struct {
	latest int64 // Unix time in milliseconds
}

// receive handles the api_server_answers_ms field of an ObserveMessage. It reports whether the time is new and must be
// forwarded.
func (a *announcement) receive(now time.Time, ms int64) bool {
	at := time.UnixMilli(ms)
	if ms <= a.latest || now.Sub(at) > announcementAge || at.Sub(now) > clockDifference {
		return false
	}
	a.latest = ms
	return true
}
