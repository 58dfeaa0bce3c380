package inbound

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// addMethods records that workloads of a namespace have each called 100 methods of a server.
func addMethods(l *Log, server Server, namespace string, workloads, day int) {
	for w := range workloads {
		var counters []Counter
		for m := range 100 {
			caller := authz.FormatCaller(fmt.Sprint("w", w), mtls.URIPrefix+namespace+"/sa/default")
			counters = append(counters, Counter{Added: 1, tag: callstats.InboundTag{Caller: caller, Path: fmt.Sprint("/a.A/M", m)}})
		}
		l.Add(server, counters, func(string, string) bool { return true }, start.AddDate(0, 0, day))
	}
}

func TestFloodOfOneNamespaceEvictsNoOtherRows(t *testing.T) {
	cart := Server{"shop", "Deployment/cart"}
	for name, flood := range map[string]func(*Log){
		"to its own servers": func(l *Log) {
			for i := range 5 {
				addMethods(l, Server{"ads", fmt.Sprint("Deployment/s", i)}, "ads", 20, 20)
			}
		},
		"to the same server": func(l *Log) { addMethods(l, cart, "ads", 30, 20) },
		"of workloads": func(l *Log) {
			for i := range maxServers + 10 {
				l.Add(Server{"ads", fmt.Sprint("Pod/p", i)}, nil, nil, start.AddDate(0, 0, 20))
			}
		},
	} {
		l := NewLog(Saved{})
		addMethods(l, cart, "nightly", 1, 0)
		flood(l)
		addMethods(l, cart, "shop", 3, 20)
		flood(l)
		r, byCaller := report(l, 30, 20), map[string]int{}
		for _, row := range r.Rows {
			byCaller[row.Caller.Namespace]++
		}
		if byCaller["nightly"] != 100 || byCaller["shop"] != 300 || len(l.rows) > maxRows[2] {
			t.Errorf("flood %s: %d rows, by caller %v", name, len(l.rows), byCaller)
		}
		if w := r.Workloads[0]; !w.Since.Equal(start) || w.Incomplete != (byCaller["ads"] > 0) {
			t.Errorf("flood %s: %+v", name, w)
		}
	}
}
