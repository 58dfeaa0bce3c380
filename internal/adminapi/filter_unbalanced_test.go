package adminapi

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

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
