//go:build integration

package monitor_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	// Call series prefixes. Tests append a status or a bucket bound.
	called      = `destination_workload_namespace="shop",destination_workload="cart",grpc_method="shop.v1.Cart/Get",`
	callsWith   = `grpc_client_calls_total{` + called + `grpc_status=`
	callsWithin = `grpc_client_call_duration_seconds_bucket{` + called + `grpc_status="OK",le=`

	demotedPods = `fingerpost_demoted_pods{source_workload_namespace="shop",destination_service="shop/cart",reason="slow"}`

	ofAgent = `{job="fingerpost/fingerpost",instance="10.0.0.7:9641"}`
)

func TestEachAlertIsRaisedAndCleared(t *testing.T) {
	gauge := func(name, values string) []series { return []series{{name + ofAgent, values}} }
	raised := map[string]bool{}
	for _, o := range outages {
		raised[o.alert+" warning"] = true
	}
	var tests []ruleTest
	for _, c := range []struct {
		alert, severity      string
		series               []series
		before, during, then string // times at which the alert is not yet firing, firing, and resolved
	}{
		{"FingerpostCallsFail", "critical", []series{ // 10 % fail for 20 minutes
			{callsWith + `"OK"}`, "0+600x120"},
			{callsWith + `"UNAVAILABLE"}`, "0x60 0+60x20 1200x40"},
		}, "60m", "80m", "90m"},
		{"FingerpostCallsFail", "critical", []series{ // a Service loses all its pods
			{callsWith + `"OK"}`, "0+600x60 36000x60"},
			{`grpc_client_calls_total{destination_service="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE"}`, "0x60 0+600x20 12000x40"},
		}, "60m", "80m", "90m"},
		{"FingerpostCallsFail", "warning", []series{ // 1 % fail for three hours
			{callsWith + `"OK"}`, "0+600x330"},
			{callsWith + `"UNAVAILABLE"}`, "0x60 0+6x180 1080x90"},
		}, "60m", "230m", "290m"},
		{"FingerpostCallsSlow", "warning", []series{ // 50 ms, and 2 s for 40 minutes
			{callsWithin + `"0.05"}`, "0+600x180 108000x40 108000+600x60"},
			{callsWithin + `"2"}`, "0+600x280"},
			{callsWithin + `"+Inf"}`, "0+600x280"},
		}, "180m", "215m", "240m"},
		{"FingerpostRequestLimit", "warning", []series{
			{`grpc_client_calls_total{` + called + `grpc_status="UNAVAILABLE",response_flags="UO"}`, "0x10 0+6x20 120x20"},
		}, "10m", "30m", "40m"},
		{"FingerpostCallersFail", "warning", []series{ // a gap in a rollout, then an outage
			{`fingerpost_failing_callers{code="connections-failing",destination_service="shop/cart"}`, "_x5 1 stale _x3 1x10 stale"},
		}, "9m", "15m", "25m"},
		{"FingerpostPodDemoted", "warning", []series{ // restored once, briefly
			{demotedPods, "_x10 1x15 stale _ 1x20 stale"},
		}, "35m", "45m", "60m"},
		{"FingerpostAgentDown", "critical", gauge("up", "1x10 0x10 1x10"), "10m", "20m", "25m"},
		{"FingerpostAgentNotReady", "critical", gauge("fingerpost_ads_gate_open", "1x10 0x15 1x10"), "10m", "25m", "30m"},
		{"FingerpostAgentNotReady", "critical", gauge("fingerpost_source_synced", "1x10 0x15 1x10"), "10m", "25m", "30m"},
		{"FingerpostFeatureFailed", "critical", []series{{`fingerpost_feature_failed{feature="redirect"}`, "0x10 1x10 0x10"}}, "10m", "20m", "25m"},
		{"FingerpostSidecarBypassed", "warning", []series{ // a brief bypass, then a lasting one whose reason changes
			{`fingerpost_bypassing_connections{reason="sidecar-unavailable"}`, "0x5 1 0x3 1x3 0x15"},
			{`fingerpost_bypassing_connections{reason="cannot-reset"}`, "0x14 1x3 0x10"},
		}, "6m", "18m", "25m"},
		{"FingerpostSidecarsFellBack", "warning", []series{ // an upgrade, then a hung agent
			{`fingerpost_sidecar_fallbacks_total{kind="call"}`, "20x30 900x30"},
		}, "10m", "35m", "55m"},
		{"FingerpostSidecarsFellBack", "warning", []series{ // reported before a new agent's first scrape
			{`fingerpost_sidecar_fallbacks_total{kind="call"}`, "_x20 900x30"},
		}, "10m", "25m", "45m"},
		{"FingerpostAgentBehind", "warning", gauge("fingerpost_source_stale_seconds", "0x10 0+60x10 0x10"), "10m", "20m", "25m"},
		{"FingerpostAgentsWithoutRelays", "warning", []series{{`fingerpost_pod_watch_info{role="fallback"}`, "_x10 1x20 stale"}}, "10m", "30m", "35m"},
		{"FingerpostAgentMemory", "warning", append(gauge("process_resident_memory_bytes", "100x10 1000x20 100x10"), gauge("go_gc_gomemlimit_bytes", "900x50")...), "10m", "30m", "35m"},
		{"FingerpostAgentOverloaded", "warning", gauge("fingerpost_ads_disconnected_total", "0x10 0+1x3 3x30"), "10m", "14m", "40m"},
		{"FingerpostAgentOverloaded", "warning", []series{{`fingerpost_work_dropped_total{group="collect"}`, "0x10 0+1x3 3x30"}}, "10m", "14m", "40m"},
		{"FingerpostNodeLost", "warning", ofThreeAgents(`fingerpost_nodes{state="lost",instance="%d"}`, "0x10 1x10 0x10", "0x10 1x10 0x10", "0x30"), "10m", "20m", "25m"},
		{"FingerpostNodesNotReadyAnswer", "warning", ofThreeAgents(`fingerpost_nodes_not_ready_answering{instance="%d"}`, "0x10 4x10 0x10", "0x10 4x10 0x10", "0x10 4x10 0x10"), "10m", "20m", "25m"},
		{"FingerpostClientsWithoutUpdates", "warning", gauge("fingerpost_ads_slow_streams", "0x10 2x10 0x10"), "10m", "20m", "25m"},
		{"FingerpostClientsReject", "warning", []series{{`fingerpost_ads_withheld_resources{type="cds"}`, "0x10 2x10 0x10"}}, "10m", "20m", "25m"},
		{"FingerpostCertificateExpires", "critical", gauge("fingerpost_client_certificate_expiry_seconds", "40000x10 20000x10 80000x10"), "10m", "20m", "25m"},
		{"FingerpostCAExpires", "critical", gauge("fingerpost_controller_ca_expiry_seconds", "9000000x10 600000x10 9000000x10"), "10m", "20m", "25m"}, // the time begins at 0
		{"FingerpostCAWaits", "warning", []series{{`fingerpost_controller_ca_awaited_agents{agent_node="n2"}`, "_x10 1x15 stale"}}, "15m", "24m", "30m"},
		{"FingerpostPodCertificateExpires", "critical", gauge("fingerpost_pod_certificate_remaining_ratio", "0.49x10 0.3x10 1x10"), "10m", "20m", "25m"},
		{"FingerpostPodCertificateExpires", "critical", gauge("fingerpost_pod_certificate_remaining_ratio", "1x10 0x10 1x10"), "10m", "20m", "25m"},
		{"FingerpostPodCertificateRefused", "warning", []series{{`fingerpost_pod_certificate_requests_total{result="refused"}`, "0x10 0+1x20 20x20"}}, "10m", "30m", "40m"},
		{"FingerpostSidecarUndersized", "warning", gauge("fingerpost_undersized_sidecars", "0x10 1x20 0x20"), "20m", "30m", "40m"},
		{"FingerpostLimitNearlyReached", "warning", gauge("fingerpost_limit_usage_ratio", "0.8x10 0.81x20 0.5x20"), "15m", "30m", "40m"},
		{"FingerpostHandshakesFail", "warning", gauge("fingerpost_tls_handshake_failures_total", "0x10 0+6x20 120x20"), "10m", "30m", "40m"},
		{"FingerpostPlaintextRejected", "warning", gauge("fingerpost_strict_rejected_callers", "0x10 1x10 0x10"), "12m", "15m", "25m"},
		{"FingerpostStrictNotEnforced", "critical", []series{{`fingerpost_strict_pods{enforced="false"}`, "0x10 1x15 0x10"}}, "15m", "24m", "30m"},
		{"FingerpostReportsBeyondLimit", "warning", gauge("fingerpost_calls_beyond_limit_total", "0x10 0+9x3 27x30"), "10m", "14m", "40m"},
		{"FingerpostReportsBeyondLimit", "warning", gauge("fingerpost_calls_dropped_counters_total", "0x10 0+9x3 27x30"), "10m", "14m", "40m"},
	} {
		raised[c.alert+" "+c.severity] = true
		is := func(at string, want ...sample) expression {
			return expression{fmt.Sprintf(`count(ALERTS{alertname=%q,severity=%q,alertstate="firing"})`, c.alert, c.severity), at, want}
		}
		tests = append(tests, ruleTest{
			Name: c.alert + " " + c.severity, InputSeries: c.series,
			Queries: []expression{is(c.before), is(c.during, sample{"{}", 1}), is(c.then)},
		})
	}
	for _, g := range readRules(t).Groups {
		for _, r := range g.Rules {
			if r.Alert != "" && !raised[r.Alert+" "+r.Labels["severity"]] {
				t.Errorf("no test raises %s of severity %q", r.Alert, r.Labels["severity"])
			}
		}
	}
	testRules(t, tests)
}

// ofThreeAgents returns one series per agent with the given values. name contains %d for the agent's index.
func ofThreeAgents(name string, values ...string) []series {
	var all []series
	for i, v := range values {
		all = append(all, series{fmt.Sprintf(name, i), v})
	}
	return all
}

func TestNoAlertWithoutCause(t *testing.T) {
	var tests []ruleTest
	for _, c := range []struct {
		name   string
		series []series
	}{
		{"a few calls, of which half fail", []series{{callsWith + `"OK"}`, "0x30 5x90"}, {callsWith + `"INTERNAL"}`, "0x30 5x90"}}},
		{"a server that answers NOT_FOUND", []series{{callsWith + `"OK"}`, "0+60x120"}, {callsWith + `"NOT_FOUND"}`, "0+60x120"}}},
		{"callers that hedge or cancel early", []series{{callsWith + `"OK"}`, "0+60x120"}, {callsWith + `"CANCELLED"}`, "0+60x120"}}},
		{"a short burst of failures", []series{{callsWith + `"OK"}`, "0+600x120"}, {callsWith + `"UNAVAILABLE"}`, "0x60 100x60"}}},
		{"a stream that always lasts minutes", []series{{callsWithin + `"50"}`, "0x120"}, {callsWithin + `"+Inf"}`, "0+60x120"}}},
		{"a new method that is slow", []series{{callsWithin + `"1"}`, "0x120"}, {callsWithin + `"2"}`, "0+60x120"}, {callsWithin + `"+Inf"}`, "0+60x120"}}},
		{"calls that succeed although the budget prevents a hedge", []series{{callsWith + `"OK",response_flags="UO"}`, "0+60x120"}}},
		{"a pod that is slow for ten minutes", []series{{demotedPods, "_x30 1x10 stale"}}},
		{"one agent that is cut off from the others", ofThreeAgents(`fingerpost_nodes{state="lost",instance="%d"}`, "0x120", "2x120", "0x120")},
		{"a pod that takes the address of a deleted one", []series{
			{"fingerpost_tls_handshake_failures_total" + ofAgent, "0x30 3x90"}, {"fingerpost_pod_certificate_remaining_ratio" + ofAgent, "0.6x30 0 0.6x90"},
			{`fingerpost_pod_certificate_requests_total{result="refused"}`, "0x30 1x90"}, {`fingerpost_pod_certificate_requests_total{result="signed"}`, "0+1x120"},
		}},
		{"an agent without a certificate and without a memory limit", []series{
			{"fingerpost_client_certificate_expiry_seconds" + ofAgent, "0x120"}, {"fingerpost_controller_ca_expiry_seconds", "0x120"},
			{"process_resident_memory_bytes" + ofAgent, "1e9x120"}, {"go_gc_gomemlimit_bytes" + ofAgent, "9.2e18x120"},
		}},
	} {
		tests = append(tests, ruleTest{
			Name: c.name, InputSeries: c.series,
			Queries: []expression{{`count(max_over_time(ALERTS{alertstate="firing"}[2h]))`, "120m", nil}},
		})
	}
	testRules(t, tests)
}

func TestEachRunbookNamesCommandsThatExist(t *testing.T) {
	plugin := filepath.Join(t.TempDir(), "kubectl-fingerpost")
	if err := os.Symlink(testbed.Program, plugin); err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`"kubectl fingerpost ([^"]+)"`)
	for _, g := range readRules(t).Groups {
		for _, r := range g.Rules {
			runbook := r.Annotations["runbook"]
			if r.Alert != "" && !strings.HasPrefix(runbook, `Run "kubectl `) {
				t.Errorf("the runbook of %s names no command first: %s", r.Alert, runbook)
			}
			for _, m := range command.FindAllStringSubmatch(runbook, -1) {
				args := strings.Fields(m[1])
				out, err := exec.Command(plugin, append(args, "--help")...).CombinedOutput()
				if err != nil || !strings.Contains(string(out), "\n  kubectl fingerpost "+args[0]+" ") {
					t.Errorf("%s: %s: %v\n%s", r.Alert, m[0], err, out)
				}
			}
		}
	}
}

func TestAlertFiresWhileTheKernelRejectsAProgram(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	n.Network = nil // the agent shares the network of Prometheus
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	args := n.AgentArgs("--source", n.Write().Source(), "--http-address", address,
		"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)
	a := n.StartAgentCommand(t, exec.Command(testbed.ProgramWithInvalidBPF(t, "redirect"), args...)).WaitReady()
	p := startPrometheus(t, fmt.Sprintf("- {job_name: fingerpost, static_configs: [{targets: [%q]}]}\n", address))
	const alert = `ALERTS{alertname="FingerpostFeatureFailed",alertstate="firing"`
	p.waitData(alert + `,feature="redirect"}`)
	p.waitNoData(alert + `,feature!="redirect"}`)

	a.Stop()
	n.StartAgentCommand(t, exec.Command(testbed.Program, args...)).WaitReady()
	p.waitData(`fingerpost_feature_failed{feature="redirect"} == 0`)
	p.waitNoData(alert + "}")
}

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
