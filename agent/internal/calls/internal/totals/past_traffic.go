package totals

import (
	"maps"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// maxPastTraffic limits a [pastTraffic]. The namespaces of the callers share it as in [fairshare.Trim].
const maxPastTraffic = 4096

// pastTraffic has the last use of the tunnels and plain HTTP requests whose rows were removed. The call history lacks
// them, and "authz propose" must still allow a nightly Job. Requests have no port.
type pastTraffic map[callstats.ConnectionKey]time.Time

func (p pastTraffic) add(key callstats.ConnectionKey, last time.Time) {
	key.Caller, key.Callee = key.Caller.Stable(), key.Callee.Stable()
	if key.Caller.Workload == "" || key.Callee.Workload == "" && key.Service == "" || !last.After(p[key]) {
		return
	}
	p[key] = last
	if len(p) > maxPastTraffic {
		namespaceOf := func(key callstats.ConnectionKey) string { return key.Caller.Namespace }
		fairshare.TrimMap(p, maxPastTraffic-maxPastTraffic/evictionBatch, namespaceOf, time.Time.Compare)
	}
}

func (p pastTraffic) expire(now time.Time) {
	first := now.AddDate(0, 0, -authz.MaxDays-1)
	maps.DeleteFunc(p, func(_ callstats.ConnectionKey, last time.Time) bool { return last.Before(first) })
}

// SentTraffic is an extract of the node's call metrics, with the times of last use.
type SentTraffic struct {
	Callers  map[callstats.Party]bool // as in the call history
	Requests map[RowKey]time.Time     // other than gRPC
	Tunnels  map[callstats.ConnectionKey]time.Time
}

// SentTraffic returns the traffic of the current and the removed rows.
func (t *Table) SentTraffic() SentTraffic {
	sent := SentTraffic{map[callstats.Party]bool{}, map[RowKey]time.Time{}, map[callstats.ConnectionKey]time.Time{}}
	for key, last := range t.past {
		if key.Port == 0 {
			sent.Requests[RowKey{Caller: key.Caller, Callee: key.Callee}] = last
		} else {
			sent.Tunnels[key] = last
		}
	}
	for key, row := range t.rows {
		sent.Callers[key.Caller.Stable()] = true
		if key.Method == callstats.MethodHTTP {
			sent.Requests[key] = row.counted
		}
	}
	for key, row := range t.connections {
		if key.Encrypted && key.Port != 0 {
			sent.Tunnels[key] = row.counted
		}
	}
	return sent
}
