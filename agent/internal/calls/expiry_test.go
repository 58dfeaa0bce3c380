package calls

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestExpiredRowsRemainEvidenceForPolicies(t *testing.T) {
	now, always := time.Now(), func(subjects) bool { return true }
	job := callstats.Party{Namespace: "shop", Workload: "CronJob/report"}
	db := callstats.Party{Namespace: "shop", Workload: "StatefulSet/db"}
	s, tunnel := newState(DefaultSeries, now), callstats.ConnectionKey{Caller: job, Callee: db, Port: 5432, Encrypted: true}
	s.countCall(rowKey{caller: job, callee: db, method: callstats.MethodHTTP}, now)
	s.connectionRowOf(tunnel).counted = now
	if s.expire(now.Add(keepDead), always) || !s.expire(now.Add(keepDead+time.Second), always) || s.series != 0 {
		t.Fatalf("the rows did not expire after %v: %d series", keepDead, s.series)
	}
	r := &Receiver{state: s.saved(now).restore(DefaultSeries, now)}
	r.state.expire(now.AddDate(0, 0, authz.MaxDays), always)
	if sent := r.sentTraffic(); !sent.tunnels[tunnel].Equal(now) || !sent.requests[rowKey{caller: job, callee: db}].Equal(now) {
		t.Errorf("got %+v, want the tunnel and the request", sent)
	}
	if r.state.expire(now.AddDate(0, 0, authz.MaxDays+2), always); len(r.state.past) > 0 {
		t.Errorf("the evidence did not expire: %v", r.state.past)
	}
}

// countCall reports whether the call got a series of its own.
func (t *totals) countCall(key rowKey, now time.Time) bool {
	o, isBeyond := t.outcomeOf(&joined{row: key})
	o.count(batch{n: 1}, now)
	return !isBeyond
}

func TestOnlyDeadRowsGiveWayAtALimit(t *testing.T) {
	const limit = 128
	for name, callers := range map[string]int{"of the caller": 1, "of the node": limit} {
		for _, areDead := range []bool{false, true} {
			now, table := time.Now(), newTotals(limit)
			key := func(i int, revision string) rowKey {
				caller := callstats.Party{Workload: fmt.Sprint(i % callers)}
				return rowKey{caller: caller, callee: callstats.Party{Revision: revision}, method: fmt.Sprint(i)}
			}
			for i := range limit {
				table.countCall(key(i, "old"), now)
			}
			table.eviction = eviction{func(s subjects) bool { return areDead && s.callee.Revision == "old" }, now}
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
		now, table := time.Now(), newTotals(DefaultSeries)
		o, _ := table.outcomeOf(&joined{row: rowKey{callee: callstats.Party{Workload: "Deployment/cart"}}, outcome: outcomeKey{status: status}})
		o.count(batch{n: 1}, now)
		if got := table.expire(now.Add(2*keepDead), func(subjects) bool { return false }); got != want {
			t.Errorf("the row with %s calls expired: %t, want %t", status, got, want)
		}
	}
}
