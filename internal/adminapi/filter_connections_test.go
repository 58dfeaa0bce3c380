package adminapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestConnectionsOfOtherNamespacesAreHidden(t *testing.T) {
	var report callstats.Report
	for _, ends := range [][2]string{{"shop", "shop"}, {"bank", "shop"}, {"shop", "bank"}, {"bank", "bank"}} {
		report.Connections = append(report.Connections, callstats.ConnectionRow{ConnectionKey: callstats.ConnectionKey{
			Caller:  callstats.Party{Namespace: ends[0], Workload: "Deployment/web"},
			Callee:  callstats.Party{Namespace: ends[1], Workload: "StatefulSet/db"},
			Service: ends[1] + "/db",
		}})
	}
	var got []string
	for _, c := range restrictReports([]callstats.Report{report}, "shop")[0].Connections {
		got = append(got, fmt.Sprintf("%s, %s, %s", c.Caller, c.Callee, c.Service))
	}
	want := []string{
		"shop/Deployment/web, shop/StatefulSet/db, shop/db",
		"another namespace, shop/StatefulSet/db, shop/db",
		"shop/Deployment/web, another namespace, bank/db",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDeletionOfAnotherNamespacesWorkloadIsHidden(t *testing.T) {
	const report = `[{"rows":[{"caller":{"namespace":"a"},"callee":{"namespace":"b"},"caller_gone":true,"callee_gone":true}]}]`
	for namespace, want := range map[string]string{"a": "caller_gone", "b": "callee_gone"} {
		got, err := Calls.Restrict([]byte(report), namespace)
		if err != nil || strings.Count(string(got), "_gone") != 1 || !strings.Contains(string(got), want) {
			t.Errorf("namespace %s: got %s, %v, want only %s", namespace, got, err, want)
		}
	}
}

func TestUnbalancedPortsHideOtherNamespaces(t *testing.T) {
	web, marking := callstats.Party{Namespace: "shop", Workload: "Deployment/web"}, callstats.Marking{AppProtocol: "grpc"}
	for namespace, want := range map[string][]callstats.UnbalancedPort{
		"shop":  {{Caller: web, Service: "bank/pay"}},
		"bank":  {{Caller: callstats.Party{Hidden: true}, Service: "bank/pay", Marking: marking}},
		"other": nil,
	} {
		reports := []callstats.Report{{Unbalanced: []callstats.UnbalancedPort{{Caller: web, Service: "bank/pay", Marking: marking}}}}
		if got := restrictReports(reports, namespace)[0].Unbalanced; !slices.Equal(got, want) {
			t.Errorf("%s sees %+v, want %+v", namespace, got, want)
		}
	}
}
