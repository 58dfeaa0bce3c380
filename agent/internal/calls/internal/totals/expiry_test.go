package totals

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestExpiredRowsRemainEvidenceForPolicies(t *testing.T) {
	now, always := time.Now(), func(Subjects) bool { return true }
	job := callstats.Party{Namespace: "shop", Workload: "CronJob/report"}
	db := callstats.Party{Namespace: "shop", Workload: "StatefulSet/db"}
	s, tunnel := New(100), callstats.ConnectionKey{Caller: job, Callee: db, Port: 5432, Encrypted: true}
	s.countCall(RowKey{Caller: job, Callee: db, Method: callstats.MethodHTTP}, now)
	s.connectionRowOf(tunnel).counted = now
	if s.Expire(now.Add(keepDead), always) || !s.Expire(now.Add(keepDead+time.Second), always) || s.series != 0 {
		t.Fatalf("the rows did not expire after %v: %d series", keepDead, s.series)
	}
	restored := New(100)
	restored.Load(new(s.Store(now)), now, now)
	restored.Expire(now.AddDate(0, 0, authz.MaxDays), always)
	if sent := restored.SentTraffic(); !sent.Tunnels[tunnel].Equal(now) || !sent.Requests[RowKey{Caller: job, Callee: db}].Equal(now) {
		t.Errorf("got %+v, want the tunnel and the request", sent)
	}
	if restored.Expire(now.AddDate(0, 0, authz.MaxDays+2), always); len(restored.past) > 0 {
		t.Errorf("the evidence did not expire: %v", restored.past)
	}
}

// countCall reports whether the call got a series of its own.
func (t *Table) countCall(key RowKey, now time.Time) bool {
	o, isBeyond := t.SeriesFor(&Attribution{Row: key})
	o.Count(Batch{N: 1}, now)
	return !isBeyond
}

func TestOnlyDeadRowsGiveWayAtALimit(t *testing.T) {
	const limit = 128
	for name, callers := range map[string]int{"of the caller": 1, "of the node": limit} {
		for _, areDead := range []bool{false, true} {
			now, table := time.Now(), New(limit)
			key := func(i int, revision string) RowKey {
				caller := callstats.Party{Workload: fmt.Sprint(i % callers)}
				return RowKey{Caller: caller, Callee: callstats.Party{Revision: revision}, Method: fmt.Sprint(i)}
			}
			for i := range limit {
				table.countCall(key(i, "old"), now)
			}
			table.eviction = eviction{func(s Subjects) bool { return areDead && s.Callee.Revision == "old" }, now}
			for i := range limit / 4 {
				if got := table.countCall(key(i, "new"), now); got != areDead || table.series > limit {
					t.Fatalf("limit %s, dead rows %t: call %d got a series: %t; %d series", name, areDead, i, got, table.series)
				}
			}
		}
	}
}

func TestSuccessfulCallsToAnUnknownRevisionExpire(t *testing.T) {
	for status, want := range map[string]bool{callstats.StatusOK: true, callstats.StatusDeadlineExceeded: false} {
		now, table := time.Now(), New(100)
		o, _ := table.SeriesFor(&Attribution{Row: RowKey{Callee: callstats.Party{Workload: "Deployment/cart"}}, Outcome: decode.Outcome{Status: status}})
		o.Count(Batch{N: 1}, now)
		if got := table.Expire(now.Add(2*keepDead), func(Subjects) bool { return false }); got != want {
			t.Errorf("the row with %s calls expired: %t, want %t", status, got, want)
		}
	}
}
