package inbound

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

var start = time.Date(2026, 11, 3, 23, 0, 0, 0, time.UTC)

func addCall(l *Log, caller, path, code string, day int) {
	tag := callstats.InboundTag{Caller: authz.FormatCaller(caller, mtls.URIPrefix+"shop/sa/default"), Path: path, Code: code}
	l.Add(Server{"shop", "Deployment/cart"}, []Counter{{Added: 1, tag: tag}}, func(string, string) bool { return false }, start.AddDate(0, 0, day))
}

func report(l *Log, days, day int) *authz.Report {
	r := &authz.Report{Namespace: "shop"}
	l.AddTo(r, days, start.AddDate(0, 0, day))
	return r
}

func TestCallsAreKeptByDay(t *testing.T) {
	l := NewLog(Saved{})
	for _, day := range []int{0, 0, 3, 10} {
		addCall(l, "web", "/a.A/M", "", day)
		text, _ := json.Marshal(l.Save())
		var saved Saved
		if err := json.Unmarshal(text, &saved); err != nil {
			t.Fatal(err)
		}
		l = NewLog(saved)
	}
	for days, want := range map[int]uint64{0: 1, 6: 1, 7: 2, 10: 4} {
		if r := report(l, days, 10); len(r.Rows) != 1 || r.Rows[0].Allowed != want || !r.Workloads[0].Since.Equal(start) {
			t.Errorf("of %d days: %+v, want %d calls", days, r, want)
		}
	}
	if l.Expire(start.AddDate(0, 0, 11+authz.MaxDays)); len(l.rows)+len(l.used)+len(l.servers) > 0 {
		t.Errorf("left: %+v", l)
	}
}

func TestTunnelsAreSavedWhereOlderAgentsDoNotSeeThem(t *testing.T) {
	l, server := NewLog(Saved{}), Server{"shop", "Deployment/db"}
	tunnel := func(port, logType, enforced string) Counter {
		caller := authz.FormatCaller("web", mtls.URIPrefix+"shop/sa/default")
		tag := callstats.InboundTag{Caller: caller, Path: port, LogType: logType, Enforced: enforced}
		return Counter{Added: 2, name: callstats.StatInboundTunnels, tag: tag}
	}
	l.Add(server, []Counter{
		tunnel("5432", "", ""), tunnel("5432", "DownstreamPeriodic", ""), tunnel("6379", "", denied), tunnel("", "", ""),
	}, nil, start)
	text, _ := json.Marshal(l.Save())
	var saved Saved
	if err := json.Unmarshal(text, &saved); err != nil || len(saved.Rows) > 0 {
		t.Fatalf("saved %s: %v", text, err)
	}
	l = NewLog(saved)
	r := report(l, 0, 0)
	r.Compact()
	var got []string
	for _, row := range r.Rows {
		got = append(got, fmt.Sprint(row.Method, " ", row.Port, row.Exists, row.Counts))
	}
	want := []string{"TCP:5432 5432 false {2 0 0 true}", "TCP:6379 6379 false {0 2 0 false}"}
	if !slices.Equal(got, want) {
		t.Errorf("rows: %q, want %q", got, want)
	}
	if ports := l.TunneledPorts(0, start)[server]; !slices.Equal(ports, []uint16{5432}) {
		t.Errorf("tunneled ports: %v", ports)
	}
	if ports := l.TunneledPorts(0, start.AddDate(0, 0, 1)); len(ports) > 0 {
		t.Errorf("tunneled ports on the next day: %v", ports)
	}
}

func TestInventedMethodsLeaveRoomForRealOnes(t *testing.T) {
	l := NewLog(Saved{})
	for i := range 10000 {
		addCall(l, "web", fmt.Sprint("/a.A/Unimplemented", i), "12", 0)
		addCall(l, "other", fmt.Sprint("/a.A/AnsweredByProxy", i), "", 0)
	}
	addCall(l, "web", "/a.A/Real", "5", 0)
	r := report(l, 0, 0)
	hasReal := slices.ContainsFunc(r.Rows, func(row authz.Row) bool { return row.Method == "a.A/Real" && row.Exists })
	if !hasReal || len(r.Rows) != maxRows[0]+maxRows[0]/inventedShare+1 || !r.Workloads[0].Incomplete {
		t.Errorf("%d rows, with the real method: %t; %+v", len(r.Rows), hasReal, r.Workloads)
	}
}

func TestStreamThatTheCallerEndsShowsThatItsMethodExists(t *testing.T) {
	for _, c := range []struct {
		name, code, flags string
		exists            bool
	}{
		{"canceled", "2", "DR", true},
		{"connection closed", "2", "DC", true},
		{"grpc-go channel closed", "2", "DPE", true},
		{"closed before the response", "", "DPE", false},
		{"invalid request", "13", "DPE", false},
	} {
		counter := Counter{name: callstats.StatFailed, tag: callstats.InboundTag{Path: "/a.A/Watch", Code: c.code, Flags: c.flags}}
		if _, exists := counter.method(func(string, string) bool { return false }); exists != c.exists {
			t.Errorf("%s: method exists = %t, want %t", c.name, exists, c.exists)
		}
	}
}

func TestEachCallCountsOnce(t *testing.T) {
	var totals Totals
	for _, step := range []struct {
		what         string
		uptime       int64
		total, added uint64 // a total of 0: the report lacks the counter
	}{
		{"new", 5, 3, 3},
		{"unchanged", 10, 3, 0},
		{"after the agent was away", 9000, 7, 4},
		{"idle", 9005, 0, 0},
		{"back in time", 9010, 8, 1},
		{"idle for long", 9015 + evictedAfter, 0, 0},
		{"begun anew", 9020 + evictedAfter, 9, 9},
	} {
		counters := []Counter{{Total: step.total}}
		if totals.Update(counters[:min(step.total, 1)], step.uptime, 1); counters[0].Added != step.added {
			t.Errorf("%s: added %d, want %d", step.what, counters[0].Added, step.added)
		}
	}
}

func TestRateLimitedCallsCountOnceAndAreNoDenials(t *testing.T) {
	var limited, refused uint64
	for _, c := range []Counter{
		{Added: 1, name: callstats.StatRefused, tag: callstats.InboundTag{Flags: "RL", Enforced: "allowed"}},
		{Added: 2, name: callstats.StatRefused, tag: callstats.InboundTag{Flags: "RL,DR"}},
		{Added: 4, name: callstats.StatRefused, tag: callstats.InboundTag{Enforced: denied}},
		{Added: 3, name: callstats.StatFailed, tag: callstats.InboundTag{Flags: "RL"}},
	} {
		n, _ := c.Refusals()
		limited, refused = limited+c.RateLimited(), refused+n
	}
	if limited != 3 || refused != 4 {
		t.Errorf("got %d rate-limited and %d denied calls, want 3 and 4", limited, refused)
	}
}

func TestCallersOfThePastMakeRoomForNewOnes(t *testing.T) {
	l := NewLog(Saved{})
	for i := range maxRows[1] {
		addCall(l, fmt.Sprint("job-", i), "/a.A/M", "", i%2)
	}
	addCall(l, "early", "/a.A/M", "", protectedDays)
	addCall(l, "web", "/a.A/M", "", 20)
	if r := report(l, 7, 20); len(r.Rows) != 1 || r.Workloads[0].Incomplete {
		t.Errorf("the last week is %+v, want the new caller", r)
	}
	if r := report(l, 20, 20); len(r.Rows) != maxRows[1]/2+1 || !r.Workloads[0].Incomplete {
		t.Errorf("%d rows of %+v, want all but those of the first day", len(r.Rows), r.Workloads)
	}
}
