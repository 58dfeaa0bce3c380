package preflight

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestUnbalancedPortIsOneFindingForAllNodes(t *testing.T) {
	statuses := make([]agentStatus, 3)
	for i, caller := range []string{"web", "ads", "web"} {
		port := callstats.UnbalancedPort{
			Caller:  callstats.Party{Namespace: "shop", Workload: "Deployment/" + caller},
			Service: "shop/cart",
			Port:    80,
			Reason:  callstats.UnbalancedDisabled,
			Marking: callstats.Marking{AppProtocol: "grpc", Warning: "strict pods fail"},
		}
		statuses[i].Problems = append(statuses[i].Problems, port.Problem())
	}
	var r Report
	r.addStatuses(statuses)
	want := []Finding{{
		About: "unmarked ports",
		State: Note,
		Found: "shop/Deployment/ads, shop/Deployment/web: " +
			"HTTP/2 requests to port 80 of Service shop/cart are not load-balanced: the port is unmarked",
		Code:     "port-unmarked",
		Severity: "warning",
		Means:    "set the Helm value redirect.balanceDetectedPorts=true, or set the port's appProtocol to grpc (strict pods fail)",
	}}
	if !slices.Equal(r.Findings[:1], want) || r.Findings[1].State != Good {
		t.Errorf("found %+v, want %+v", r.Findings, want)
	}
}
