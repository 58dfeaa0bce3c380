//go:build integration

package monitor_test

import "testing"

const (
	webToCart      = `source_workload="web",destination_workload="cart",destination_service="shop/cart"`
	mtlsCalls      = `grpc_client_calls_total{tls="true",` + webToCart + `,grpc_status=`
	denials        = `fingerpost_authorization_refused_total{destination_workload="cart",mode=`
	plaintextCalls = `fingerpost_plaintext_fallback_calls{source_workload="web",destination_service="shop/cart"}`
	withoutAgent   = `fingerpost_node_without_agent{agent_node="n2"}`
)

// interrupted are the successful mTLS calls around an outage.
var interrupted = series{mtlsCalls + `"OK"}`, "0+30x4 125x7 150+30x30"}

// outages start just after the scrape at 2m, and last about four minutes. Samples are 30s apart.
var outages = []struct {
	name, alert string
	series      []series
}{
	{"one denial", "FingerpostCallsDenied", []series{{denials + `"enforce"}`, "0x4 1x40"}}},
	{"a denial before the first scrape", "FingerpostCallsDenied", []series{{denials + `"enforce"}`, "_x5 1x40"}}},
	{"no agent pod", "FingerpostNodeWithoutAgent", []series{{withoutAgent, "_x5 1x7 stale"}}},
	{"a mistyped image", "FingerpostNodeWithoutAgent", []series{
		{withoutAgent, "_x5 1x7 stale"}, {`up{job="fingerpost",instance="a",node="n2"}`, "1x4 0x7 1x30"},
	}},
	{"the only agent is down", "FingerpostNodeWithoutAgent", []series{{"up" + ofAgent, "1x4 0x7 1x30"}}},
	{"a blocked port in strict mode", "FingerpostMTLSUnreachable", []series{
		interrupted, {mtlsCalls + `"UNAVAILABLE",response_flags="UF,URX"}`, "_x5 3+3x7 24x30"},
	}},
	{"a blocked port with short deadlines", "FingerpostMTLSUnreachable", []series{
		interrupted, {mtlsCalls + `"DEADLINE_EXCEEDED",response_flags="DR"}`, "_x5 3+3x7 24x30"},
	}},
	{"a blocked port with tunnels", "FingerpostMTLSUnreachable", []series{
		{`tcp_client_connections_failed_total{tls="true",failure="unreachable",` + webToCart + `}`, "_x5 2+3x7 23x30"},
	}},
	{"a blocked port in permissive mode", "FingerpostPlaintextFallback", []series{interrupted, {plaintextCalls, "_x5 30x9 stale"}}},
}

func TestOutagesAlertWithinTwoMinutes(t *testing.T) {
	tests := []ruleTest{{
		Name:     "a rollout and a policy in shadow mode are no outage",
		Interval: "30s",
		InputSeries: []series{
			{mtlsCalls + `"OK"}`, "0+30x20"},
			{mtlsCalls + `"UNAVAILABLE",response_flags="UF"}`, "0x4 5x16"},
			{plaintextCalls, "_x5 5 5 stale"},
			{withoutAgent, "_x5 1 1 stale"},
			{denials + `"shadow"}`, "0+30x20"},
			{denials + `"enforce"}`, "0x20"},
		},
		Queries: []expression{{`max_over_time(ALERTS{alertstate="firing"}[10m])`, "10m", nil}},
	}}
	for _, o := range outages {
		firing := `count(ALERTS{alertstate="firing",alertname="` + o.alert + `"})`
		tests = append(tests, ruleTest{
			Name:        o.name,
			Interval:    "30s",
			InputSeries: o.series,
			// The rest of the two minutes is for the sidecar's report and for the next evaluation.
			Queries: []expression{{firing, "2m", nil}, {firing, "3m30s", []sample{{"{}", 1}}}, {firing, "15m", nil}},
		})
	}
	testRules(t, tests)
}
