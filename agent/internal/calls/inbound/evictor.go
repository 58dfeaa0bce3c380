package inbound

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
)

const (
	// evictionBatch is the share of a quota that one scan frees.
	evictionBatch = 64
	// maxScans limits the work for one report.
	maxScans = 32
)

// evictor makes room for the rows of one report. Two namespaces cause a row: the server's and the caller's. In a full
// quota, the largest namespace of servers gives way, and within it, the largest namespace of callers.
type evictor struct {
	log   *Log
	stale day // rows without calls after this day are not protected
	scans int
	// futile has the quotas, with the namespace of a caller, for which a scan has found nothing.
	futile map[contender]bool
}

type contender struct {
	quota     rowKey
	namespace string
}

func newEvictor(l *Log, now time.Time) *evictor {
	return &evictor{log: l, stale: daysBefore(now, protectedDays+1), futile: map[contender]bool{}}
}

// makeRoom evicts rows from the quota that a new row exceeds, if it may. Reports that include their days are then
// incomplete.
func (e *evictor) makeRoom(key rowKey) {
	l := e.log
	quota := l.fullQuota(key)
	c := contender{key.quotas()[quota], key.Caller.Namespace}
	invents := !key.Exists && c.quota.Caller == key.Caller // the caller has used up its own quota of unknown methods
	if invents || e.futile[c] || e.scans == maxScans {
		return
	}
	e.scans++
	evicted := e.selectRows(key, quota)
	e.futile[c] = len(evicted) == 0
	for _, row := range evicted {
		if o, known := l.servers[row.Server]; known {
			o.Full = max(o.Full, row.last)
			l.servers[row.Server] = o
		}
		l.remove(row.rowKey)
	}
}

type candidate struct {
	rowKey
	last day
}

// selectRows returns the oldest rows of the namespaces that give way. A row's own namespaces lose only stale rows.
func (e *evictor) selectRows(key rowKey, quota int) []candidate {
	batch, group := key.limit(quota)/evictionBatch, key.quotas()[quota]
	servers, callers := fairshare.Usage{}, map[string]fairshare.Usage{}
	for other := range e.log.rows {
		if !other.isIn(&group) {
			continue
		}
		if callers[other.Namespace] == nil {
			callers[other.Namespace] = fairshare.Usage{}
		}
		servers[other.Namespace]++
		callers[other.Namespace][other.Caller.Namespace]++
	}
	server := giver(servers, key.Namespace, batch)
	caller, _ := callers[server].Largest()
	if server == key.Namespace {
		caller = giver(callers[server], key.Caller.Namespace, batch)
	}
	isOwn := server == key.Namespace && caller == key.Caller.Namespace

	var rows []candidate
	for other, days := range e.log.rows {
		last := days[len(days)-1].Day
		mayEvict := !isOwn || last <= e.stale
		if mayEvict && other.Namespace == server && other.Caller.Namespace == caller && other.isIn(&group) {
			rows = append(rows, candidate{other, last})
		}
	}
	slices.SortFunc(rows, func(a, b candidate) int { return cmp.Compare(a.last, b.last) })
	if len(rows) > 0 && rows[0].last <= e.stale {
		earliest := rows[0].last
		return slices.DeleteFunc(rows, func(row candidate) bool { return row.last != earliest })
	}
	return rows[:min(len(rows), batch)]
}

// giver returns the largest namespace, if it exceeds the taker by more than a batch, or else the taker.
func giver(usage fairshare.Usage, taker string, batch int) string {
	if largest, n := usage.Largest(); n > usage[taker]+batch {
		return largest
	}
	return taker
}
