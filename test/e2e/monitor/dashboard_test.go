//go:build integration

package monitor_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// dashboard is the part of Grafana's JSON that the tests read.
type dashboard struct {
	Panels []struct {
		Title   string
		Targets []struct{ Expr string }
	}
	Templating struct {
		List []struct {
			Name, Type, AllValue, Regex string
			Query                       any
		}
	}
}

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	text, err := os.ReadFile(files + "dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// variable matches a dashboard variable in a query.
var variable = regexp.MustCompile(`\$[a-z]+`)

func TestSuccessRatesOfTheDashboardHaveOnlyKnownResults(t *testing.T) {
	const rising = "0+60x10"
	ok, hedges := series{callsWith + `"OK"}`, rising}, series{callsWith + `"CANCELLED",response_flags="DR"}`, rising}
	abandoned := series{callsWith + `"CANCELLED",response_flags="ABANDONED"}`, rising}
	web := series{`http_client_requests_total{http_response_status_code="200",response_flags="STATUS_IN_BODY"}`, rising}
	tests := []ruleTest{
		{Name: "half of the calls hang", InputSeries: []series{ok, abandoned, hedges}},
		{Name: "only early cancellations", InputSeries: []series{hedges}},
		{Name: "gRPC-Web", InputSeries: []series{web}},
	}
	want := [][]sample{{{"{}", 0.5}}, nil, nil}
	for _, panel := range readDashboard(t).Panels {
		for _, target := range panel.Targets {
			if !strings.Contains(target.Expr, `failed="true"`) {
				continue
			}
			query := "sum(" + variable.ReplaceAllString(target.Expr, ".*") + ")"
			for i := range tests {
				tests[i].Queries = append(tests[i].Queries, expression{query, "10m", want[i]})
			}
		}
	}
	if len(tests[0].Queries) == 0 {
		t.Fatal("the dashboard has no success rate")
	}
	testRules(t, tests)
}

func TestEveryQueryOfTheDashboardHasData(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "1GiB") // set in a cluster, from the container's limit
	w := testbed.NewManifest(t)
	cart, _ := w.Serve("cart-1-a", []string{"shop.v1.Cart"})
	w.Objects = testbed.NewService("cart", 1, "grpc", cart)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 50051))
	cart.Labels[corev1.LabelTopologyZone] = "z1"
	w.Write()
	node, address := testbed.NewNode(t), fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t))
	node.StartAgent(t, "--source", w.Source(), "--http-address", address).WaitReady()
	defer callBySidecar(t, node)()
	p := startPrometheus(t, scrapeAgent(t, address)+
		fmt.Sprintf("- {job_name: shop, static_configs: [{targets: [%q], labels: {namespace: prod, pod: probe-0}}]}\n", callProxyless(t, node)))

	// Sidecars and proxyless gRPC clients are recorded with the same labels.
	p.waitData(`fingerpost:calls:rate5m{reporter="sidecar",source="prod/web",destination="prod/cart",grpc_method="shop.v1.Cart/Say",grpc_status="OK"} > 0`)
	p.waitData(`fingerpost:calls:rate5m{reporter="program",source="prod/probe",destination="prod/cart",grpc_method="shop.v1.Cart/Say",grpc_status="OK"} > 0`)
	if values, err := p.query(`grpc_client_calls_total{pod!=""}`); err != nil || len(values) > 0 {
		t.Errorf("replacing the agent pod would start new series: %v, %v", values, err)
	}

	all := map[string]string{}
	one := map[string]string{"$destination": "prod/cart", "$service": "shop.v1.Cart", "$method": "shop.v1.Cart/Say", "$revision": "cart-1", "$status": "OK"}
	replace := func(query string, values map[string]string) string {
		return variable.ReplaceAllStringFunc(query, func(name string) string {
			if values[name] == "" {
				t.Errorf("%s: no variable %s", query, name)
			}
			return values[name]
		})
	}
	d := readDashboard(t)
	for _, v := range d.Templating.List {
		if v.Type != "query" {
			continue
		}
		query, _ := v.Query.(map[string]any)["query"].(string)
		values, err := p.labelValues(replace(query, all))
		if v.Regex != "" {
			pattern := regexp.MustCompile(v.Regex[1 : len(v.Regex)-1]) // "/…/", whose first group is the value
			for i, value := range values {
				if m := pattern.FindStringSubmatch(value); m != nil {
					values[i] = m[1]
				}
			}
		}
		if all["$"+v.Name] = v.AllValue; err != nil || !slices.Contains(values, one["$"+v.Name]) {
			t.Errorf("variable %s has the values %q, %v; want also %s", v.Name, values, err, one["$"+v.Name])
		}
	}
	queries := 0
	for _, panel := range d.Panels {
		for _, target := range panel.Targets {
			p.waitData(replace(target.Expr, all))
			p.waitData(replace(target.Expr, one))
			queries++
		}
	}
	if queries < 20 {
		t.Errorf("the dashboard has %d queries", queries)
	}
}

// callBySidecar calls Service cart through the sidecar of the pod prod/web-1-a until stop is called.
func callBySidecar(t *testing.T, node *testbed.Node) (stop func()) {
	t.Helper()
	node.StartSidecar(t, "delta", "prod/web-1-a")
	conn, tick := node.DialSidecar(t, nil, "cart.prod:80"), time.Tick(10*time.Millisecond)
	_, stop = testbed.RepeatCall(t, func(int64) error {
		<-tick
		_, err := testbed.Call(t, conn, "shop.v1.Cart")
		return err
	})
	return stop
}

// callProxyless calls Service cart from a proxyless gRPC client until the test ends. It returns the client's metrics
// address.
func callProxyless(t *testing.T, node *testbed.Node) (address string) {
	t.Helper()
	conf, errs, exit := testbed.RunCommand(t, "bootstrap", "--format", "grpc", "--ads-socket", node.ADSSocket, "--node-id", "prod/probe-0")
	if exit != 0 {
		t.Fatalf("fingerpost bootstrap: %s", errs)
	}
	file := filepath.Join(t.TempDir(), "bootstrap.json")
	if err := os.WriteFile(file, []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}
	address = fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t))
	cmd := exec.Command(harness.Tool(t, "grpc-otel"), "xds:///cart.prod:80", "/shop.v1.Cart/Say", address)
	cmd.Env = append(os.Environ(), "GRPC_XDS_BOOTSTRAP="+file)
	startProcess(t, cmd)
	return address
}

// scrapeAgent returns the scrape configuration of an agent, with the labels and the metric relabelings that the
// PodMonitor gives it.
func scrapeAgent(t *testing.T, address string) string {
	t.Helper()
	text, err := os.ReadFile("../../../daemonset/overlays/production/podmonitor.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var monitor struct {
		Spec struct {
			PodMetricsEndpoints []struct {
				MetricRelabelings []struct {
					SourceLabels                    []string
					Regex, TargetLabel, Replacement string
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &monitor); err != nil {
		t.Fatal(err)
	}
	config := fmt.Sprintf("- job_name: fingerpost/fingerpost\n  static_configs: [{targets: [%q], labels: {namespace: fingerpost, pod: fingerpost-x7k2p}}]\n  metric_relabel_configs:\n", address)
	for _, r := range monitor.Spec.PodMetricsEndpoints[0].MetricRelabelings {
		config += fmt.Sprintf("  - {source_labels: [%s], regex: %q, target_label: %s, replacement: %q}\n", r.SourceLabels[0], r.Regex, r.TargetLabel, r.Replacement)
	}
	return config
}

// startProcess starts a process that is stopped when the test ends. Its output is logged if the test fails.
func startProcess(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	log := &testbed.Output{}
	cmd.Stdout, cmd.Stderr = log, log
	running := rig.LaunchForTest(t, filepath.Base(cmd.Path), cmd, nil)
	t.Cleanup(func() { running.Stop(testbed.Timeout) })
}

func TestAlertFiresWhileTheAgentIsDown(t *testing.T) {
	address := fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t))
	node, source := testbed.NewNode(t), testbed.NewShop(t).Source()
	start := func() *testbed.Agent {
		return node.StartAgent(t, "--source", source, "--http-address", address).WaitReady()
	}
	agent := start()
	p := startPrometheus(t, scrapeAgent(t, address))
	p.waitData("up == 1")
	const alert = `ALERTS{alertname="FingerpostAgentDown",alertstate="firing"}`
	p.waitNoData(alert)
	agent.Stop()
	p.waitData(alert)
	start()
	p.waitNoData(alert)
}
