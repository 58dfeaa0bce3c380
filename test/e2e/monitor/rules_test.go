//go:build integration

package monitor_test

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/test/harness"
)

const files = "../../../daemonset/chart/files/"

// ruleFile is the subset of a Prometheus rule file that the tests read.
type ruleFile struct {
	Groups []struct {
		Rules []struct {
			Alert, Expr string
			Labels      map[string]string
			Annotations map[string]string
		}
	}
}

func readRules(t *testing.T) ruleFile {
	t.Helper()
	text, err := os.ReadFile(files + "rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var rules ruleFile
	if err := yaml.Unmarshal(text, &rules); err != nil {
		t.Fatal(err)
	}
	return rules
}

// The test file format of "promtool test rules", which uses a simulated clock.
type (
	ruleTest struct {
		Name        string       `json:"name"`
		Interval    string       `json:"interval"`
		InputSeries []series     `json:"input_series"`
		Queries     []expression `json:"promql_expr_test"`
	}
	series struct {
		Series string `json:"series"`
		Values string `json:"values"` // "0+60x10" is a sample of 0 and ten more, each 60 higher
	}
	expression struct {
		Expr    string   `json:"expr"`
		Time    string   `json:"eval_time"`
		Samples []sample `json:"exp_samples"`
	}
	sample struct {
		Labels string  `json:"labels"`
		Value  float64 `json:"value"`
	}
)

// testRules runs the tests with one sample per minute by default.
func testRules(t *testing.T, tests []ruleTest) {
	t.Helper()
	rules, err := filepath.Abs(files + "rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for i := range tests {
		tests[i].Interval = cmp.Or(tests[i].Interval, "1m")
	}
	text, err := yaml.Marshal(map[string]any{
		"rule_files": []string{rules}, "evaluation_interval": "30s", "fuzzy_compare": true, "tests": tests,
	})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "test.yaml")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(harness.Tool(t, "promtool"), "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool test rules: %v\n%s", err, out)
	}
}

func TestRulesAreWellFormed(t *testing.T) {
	out, err := exec.Command(harness.Tool(t, "promtool"), "check", "rules", "--lint=all", "--lint-fatal", files+"rules.yaml").CombinedOutput()
	if err != nil {
		t.Errorf("promtool check rules: %v\n%s", err, out)
	}
}

func TestSidecarAndProxylessCallsAreRecordedAlike(t *testing.T) {
	const callee = `destination_workload_namespace="shop",destination_workload="cart",destination_service="shop/basket",destination_revision="cart-7d9c5f6b8",`
	const caller = `source_workload_namespace="shop",source_workload="web",`
	const reach = `grpc_client_call_duration_seconds_bucket{le="+Inf",grpc_method="shop.v1.Cart/Get",`
	var tests []ruleTest
	for _, c := range []struct{ name, series, want string }{
		{
			"a call that reached a pod", `grpc_client_calls_total{` + caller + callee + `grpc_method="shop.v1.Cart/Get",grpc_status="OK",response_flags=""}`,
			`source="shop/web",destination="shop/cart",destination_revision="cart-7d9c5f6b8",grpc_method="shop.v1.Cart/Get",grpc_status="OK",reporter="sidecar"`,
		},
		{
			"a call of a Service without endpoints", `grpc_client_calls_total{` + caller + `destination_service="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE",response_flags="UH"}`,
			`source="shop/web",destination="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE",failed="true",reporter="sidecar"`,
		},
		{
			"a call of a gRPC service that nothing serves", `grpc_client_calls_total{` + caller + `grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE"}`,
			`source="shop/web",destination="shop.v1.Cart",grpc_method="shop.v1.Cart/Get",grpc_status="UNAVAILABLE",failed="true",reporter="sidecar"`,
		},
		{
			"an answer that is no failure", `grpc_client_calls_total{` + caller + callee + `grpc_method="shop.v1.Cart/Get",grpc_status="NOT_FOUND"}`,
			`source="shop/web",destination="shop/cart",destination_revision="cart-7d9c5f6b8",grpc_method="shop.v1.Cart/Get",grpc_status="NOT_FOUND",reporter="sidecar"`,
		},
		{
			"an application's denial", `grpc_client_calls_total{` + caller + `grpc_method="a.B/C",grpc_status="PERMISSION_DENIED"}`,
			`source="shop/web",destination="a.B",grpc_method="a.B/C",grpc_status="PERMISSION_DENIED",reporter="sidecar"`,
		},
		{
			"a call that is not gRPC", `http_client_requests_total{` + caller + callee + `http_response_status_code="503"}`,
			`source="shop/web",destination="shop/cart",destination_revision="cart-7d9c5f6b8",grpc_method="HTTP",grpc_status="HTTP 503",failed="true",reporter="sidecar"`,
		},
		{
			"a program of a Deployment", reach + `namespace="shop",pod="web-app-7d9c5f6b8-x7k2p",grpc_target="xds:///cart.shop:50051",grpc_status="OK"}`,
			`source="shop/web-app",destination="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="OK",reporter="program"`,
		},
		{
			"a program of a StatefulSet that dials a name of its namespace", reach + `namespace="shop",pod="web-0",grpc_target="dns:///cart:50051",grpc_status="INTERNAL"}`,
			`source="shop/web",destination="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="INTERNAL",failed="true",reporter="program"`,
		},
		{
			"a program of a DaemonSet that dials a full name", reach + `namespace="ops",pod="probe-x7k2p",grpc_target="dns:///cart.shop.svc.cluster.local:50051",grpc_status="OK"}`,
			`source="ops/probe",destination="shop/cart",grpc_method="shop.v1.Cart/Get",grpc_status="OK",reporter="program"`,
		},
		{
			"a program that dials a gRPC service", reach + `namespace="ops",pod="probe",grpc_target="xds:///shop.v1.Cart",grpc_status="OK"}`,
			`source="ops/probe",destination="shop.v1.Cart",grpc_method="shop.v1.Cart/Get",grpc_status="OK",reporter="program"`,
		},
	} {
		tests = append(tests, ruleTest{
			Name: c.name, InputSeries: []series{{c.series, "0+60x10"}},
			Queries: []expression{{"fingerpost:calls:rate5m", "10m", []sample{{"fingerpost:calls:rate5m{" + c.want + "}", 1}}}},
		})
	}
	for _, r := range callstats.Rejections {
		flags := `response_flags="` + r.Name + `"}`
		tests = append(tests, ruleTest{
			Name: r.Name,
			InputSeries: []series{
				{`grpc_client_calls_total{` + caller + callee + `grpc_status="PERMISSION_DENIED",` + flags, "0+60x10"},
				{`http_client_requests_total{` + caller + callee + `http_response_status_code="403",` + flags, "0+60x10"},
			},
			Queries: []expression{{`sum(fingerpost:calls:rate5m{failed="true",grpc_status="` + r.Name + `"})`, "10m", []sample{{"{}", 2}}}},
		})
	}
	const canceled = `grpc_client_calls_total{` + caller + callee + `grpc_status="CANCELLED",response_flags=`
	const request = `http_client_requests_total{` + caller + callee
	tests = append(tests, ruleTest{
		Name: "only abandoned calls fail, and other cancellations do not dilute them",
		InputSeries: []series{
			{canceled + `"` + callstats.Abandoned + `"}`, "0+60x10"},
			{request + `response_flags="` + callstats.Abandoned + `"}`, "0+60x10"},
			{canceled + `"` + callstats.StreamCanceled + `"}`, "0+60x10"},
			{request + `http_response_status_code="200",response_flags="` + callstats.StatusInBody + `"}`, "0+60x10"},
			{canceled + `"DR"}`, "0+600x10"},
			{request + `response_flags="DC"}`, "0+600x10"},
		},
		Queries: []expression{
			{`sum(fingerpost:calls:rate5m{failed="true"})`, "10m", []sample{{"{}", 2}}},
			{`sum(fingerpost:calls:rate5m{grpc_status="STATUS_IN_BODY"})`, "10m", []sample{{"{}", 1}}},
			{"sum(fingerpost:destination_failures:rate5m)", "10m", []sample{{"{}", 2}}},
			{"sum(fingerpost:destination_calls:rate5m)", "10m", []sample{{"{}", 4}}},
		},
	})
	tests = append(tests, ruleTest{
		Name: "a program whose workload has sidecars counts once",
		InputSeries: []series{
			{`grpc_client_calls_total{` + caller + callee + `grpc_method="shop.v1.Cart/Get",grpc_status="OK"}`, "0+60x10"},
			{`grpc_client_call_duration_seconds_bucket{` + caller + callee + `le="+Inf",grpc_method="shop.v1.Cart/Get",grpc_status="OK"}`, "0+60x10"},
			{reach + `namespace="shop",pod="web-0",grpc_target="dns:///cart:50051",grpc_status="OK"}`, "0+60x10"},
			{reach + `namespace="ops",pod="probe-0",grpc_target="dns:///cart.shop:50051",grpc_status="OK"}`, "0+60x10"},
		},
		Queries: []expression{
			{"fingerpost:destination_calls:rate5m", "10m", []sample{{`fingerpost:destination_calls:rate5m{destination="shop/cart"}`, 2}}},
			{`sum by (destination) (fingerpost:call_duration_bucket:rate5m{le="+Inf"})`, "10m", []sample{{`{destination="shop/cart"}`, 2}}},
		},
	})
	testRules(t, tests)
}

func TestRulesHaveTheStatusesAndBoundsOfCommands(t *testing.T) {
	text, err := os.ReadFile(files + "rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	failed := regexp.MustCompile(`"failed", "true", "grpc_status", "([^"]+)"`).FindAllStringSubmatch(string(text), -1)
	if len(failed) != 2 {
		t.Fatalf("%d rules classify failures, want 2", len(failed))
	}
	failed = append(failed, regexp.MustCompile(`rate5m{grpc_status=~"([^"]+)"`).FindStringSubmatch(string(text)))
	for _, rule := range failed {
		pattern := regexp.MustCompile("^(" + rule[1] + ")$")
		for number := range 17 {
			if status := callstats.StatusOf(strconv.Itoa(number)); pattern.MatchString(status) != callstats.IsFailure(status) {
				t.Errorf("%s is a failure for commands: %v", status, callstats.IsFailure(status))
			}
		}
	}
	var bounds []string
	for _, b := range callstats.Bounds {
		s := strconv.FormatFloat(b, 'f', -1, 64)
		if !strings.Contains(s, ".") {
			s += ".0"
		}
		bounds = append(bounds, s)
	}
	if want := strings.Join(bounds, "|"); !strings.Contains(string(text), `le=~"`+want+"|[+]Inf") {
		t.Errorf("the rules do not select the buckets %s", want)
	}
}
