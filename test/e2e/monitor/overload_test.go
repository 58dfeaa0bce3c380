//go:build integration

package monitor_test

import "testing"

func TestSheddingBurnsTheErrorBudgetButRateLimitsDoNot(t *testing.T) {
	const requestsWith = `http_client_requests_total{destination_workload_namespace="shop",destination_workload="cart",` +
		`http_response_status_code=`
	const few, many, flood = "0+30x10", "0+600x10", "0+60000x10"
	limited := series{callsWith + `"RESOURCE_EXHAUSTED",response_flags="RATE_LIMITED"}`, flood}
	fires := []sample{{`{alertname="FingerpostCallsFail"}`, 1}}
	var tests []ruleTest
	for _, c := range []struct {
		name   string
		series []series
		want   []sample
	}{
		{"rate limits", []series{limited, {requestsWith + `"429",response_flags="RATE_LIMITED"}`, flood}}, nil},
		{"the server's own failures during a flood", []series{limited, {callsWith + `"RESOURCE_EXHAUSTED"}`, few}}, fires},
		{"shed gRPC calls", []series{{callsWith + `"UNAVAILABLE",response_flags="SHED"}`, few}}, fires},
		{"shed HTTP requests", []series{{requestsWith + `"503",response_flags="SHED"}`, few}}, fires},
	} {
		tests = append(tests, ruleTest{
			Name:        c.name,
			InputSeries: append(c.series, series{callsWith + `"OK"}`, many}),
			Queries:     []expression{{`count by (alertname) (ALERTS{alertstate="firing"})`, "10m", c.want}},
		})
	}
	testRules(t, tests)
}
