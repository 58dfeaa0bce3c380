//go:build integration

package monitor_test

import "testing"

func TestStreamsThatRunUntilTheirDeadlineFireNoAlert(t *testing.T) {
	var tests []ruleTest
	for flags, want := range map[string][]sample{
		"STREAM_DEADLINE": nil,
		"DR":              {{`{alertname="FingerpostCallsFail"}`, 1}, {`{alertname="FingerpostMTLSUnreachable"}`, 1}},
	} {
		tests = append(tests, ruleTest{
			Name:        flags,
			InputSeries: []series{{callsWith + `"DEADLINE_EXCEEDED",tls="true",response_flags="` + flags + `"}`, "0+30x10"}},
			Queries:     []expression{{`count by (alertname) (ALERTS{alertstate="firing"})`, "10m", want}},
		})
	}
	testRules(t, tests)
}
