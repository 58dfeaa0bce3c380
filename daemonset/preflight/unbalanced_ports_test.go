package preflight

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestUnbalancedPortIsOneFindingForAllNodes(t *testing.T) {
	statuses := make([]agentStatus, 3)
	for i, caller := range []string{"web", "ads", "web"} {
		body := `{"gate":"open","source":{"synced":true},
			"unbalanced_ports":[{"caller":{"namespace":"shop","workload":"Deployment/` + caller + `"},"service":"shop/cart",
			"port":80,"reason":"disabled","marking":{"app_protocol":"grpc","warning":"strict pods fail"}}]}`
		if err := json.Unmarshal([]byte(body), &statuses[i]); err != nil {
			t.Fatal(err)
		}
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
