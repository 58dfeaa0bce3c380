//go:build integration

package daemonset_test

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

// platforms lists the non-empty values of platform.
var platforms = []string{"kind", "gke", "eks", "aks", "openshift", "k3s"}

// Bottlerocket's SELinux policy prevents an ordinary container from opening the previous agent's eBPF maps.
func TestAgentsOnEKSHaveTheSELinuxTypeOfSuperPrivilegedContainers(t *testing.T) {
	out, err := helm(t, "template", "fingerpost", "chart", "--show-only", "templates/daemonset.yaml",
		"--kube-version", "1.37.0", "--set", "platform=eks,image.repository=fingerpost,image.tag=test")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"seLinuxOptions: type: spc_t", "drop: [ALL] add: [BPF, NET_ADMIN] "} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("the DaemonSet lacks %q:\n%s", want, out)
		}
	}
}

func TestCgroupsAreWritableOnlyForSidecarPriority(t *testing.T) {
	const (
		writable = "mountPath: /host/sys/fs/cgroup - name"
		readOnly = "mountPath: /host/sys/fs/cgroup readOnly: true"
	)
	for values, want := range map[string]string{
		"redirect.enabled=true":                         writable,
		"redirect.enabled=false":                        writable,
		"sidecarPriority.enabled=false":                 readOnly,
		"redirect.enabled=false,identity.enabled=false": readOnly,
		"redirect.enabled=false,observe.enabled=false":  "",
	} {
		out, err := templateText(t, "platform=kind,"+values, "--show-only", "templates/daemonset.yaml")
		if err != nil {
			t.Fatal(err)
		}
		out = strings.Join(strings.Fields(out), " ")
		isMounted := strings.Contains(out, "/sys/fs/cgroup")
		isEnabled := strings.Contains(out, "FINGERPOST_SIDECAR_PRIORITY")
		if !strings.Contains(out, want) || isMounted != (want != "") || isEnabled != (want == writable) {
			t.Errorf("%s: want %q:\n%s", values, want, out)
		}
	}
}

// helm runs helm with isolated configuration and cache directories, and returns its output.
func helm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := exec.Command(harness.Tool(t, "helm"), args...)
	cmd.Env = append(os.Environ(), "HELM_CONFIG_HOME="+t.TempDir(), "HELM_CACHE_HOME="+t.TempDir(), "HELM_DATA_HOME="+t.TempDir(), "KUBECACHEDIR="+t.TempDir())
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("helm %s: %w\n%s%s", strings.Join(args, " "), err, out, stderr.String())
	}
	return string(out), nil
}

// template returns the objects of the chart for Kubernetes 1.37. The values have the syntax of --set.
func template(t *testing.T, values string) []*unstructured.Unstructured {
	t.Helper()
	text, err := templateText(t, values)
	if err != nil {
		t.Fatal(err)
	}
	return parse(t, []byte(text))
}

func templateText(t *testing.T, values string, args ...string) (string, error) {
	t.Helper()
	return helm(t, append([]string{"template", "fingerpost", "chart", "-n", agents, "--kube-version", "1.37", "--no-hooks", "--set", values}, args...)...)
}

// sorted sorts lists of named elements and collapses whitespace in strings, because kustomize reorders lists and
// doubles some line breaks.
func sorted(v any) any {
	switch v := v.(type) {
	case map[string]any:
		out := map[string]any{}
		for key, value := range v {
			out[key] = sorted(value)
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = sorted(v[i])
		}
		name := func(v any) string {
			m, _ := v.(map[string]any)
			s, _ := m["name"].(string)
			return s
		}
		slices.SortStableFunc(out, func(a, b any) int { return cmp.Compare(name(a), name(b)) })
		return out
	case string:
		return strings.Join(strings.Fields(v), " ")
	}
	return v
}

func TestOverlaysHaveTheObjectsOfTheChart(t *testing.T) {
	for dir, values := range map[string]string{
		kind:       "platform=kind,createNamespace=true",
		production: "createNamespace=true,podMonitor.enabled=true,image.repository=registry.invalid/fingerpost,image.tag=set-me",
	} {
		overlay, chart := rendered(t, dir), template(t, values)
		if got, want := names(overlay), names(chart); !slices.Equal(got, want) {
			t.Errorf("%s has\n%v\nthe chart\n%v", dir, got, want)
			continue
		}
		for _, o := range overlay {
			i := slices.IndexFunc(chart, func(c *unstructured.Unstructured) bool {
				return c.GetKind() == o.GetKind() && c.GetName() == o.GetName()
			})
			if got, want := sorted(o.Object), sorted(chart[i].Object); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %s %s is\n%v\nin the chart\n%v", dir, o.GetKind(), o.GetName(), text(t, got), text(t, want))
			}
		}
	}
}

func text(t *testing.T, v any) string {
	t.Helper()
	text, err := yaml.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestLintFindsNothing(t *testing.T) {
	for _, platform := range append(platforms, "") {
		for _, controller := range []string{"true", "false"} {
			if _, err := helm(t, "lint", "chart", "--strict", "--set", "image.repository=r,image.tag=t,platform="+platform+",controller.enabled="+controller); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestWrongValuesAreRefusedWithTheirName(t *testing.T) {
	for _, c := range []struct{ values, want string }{
		{"platform=minikube", "platform"},
		{"platforms=kind", "platforms"},
		{"platform=kind,agent.resource.limits.memory=1Gi", "resource"},
		{"platform=kind,agent.maxSurge=-1", "maxSurge"},
		{"platform=kind,agent.env.A-B=1", "A-B"},
		{"platform=kind,agent.args[0]=observe", "args"},
		{"platform=kind,agent.budgetFactor=1.5", "budgetFactor"},
		{"platform=kind,agent.budgetFactor=0", "budgetFactor"},
		{"platform=kind,agent.args[0]=--budget-factor=1.5", "args"},
		{"platform=kind,agent.env.FINGERPOST_BUDGET_FACTOR=1.5", "FINGERPOST_BUDGET_FACTOR"},
		{"platform=kind,observe=false", "observe"},
		{"platform=kind,injection.method=label", "method"},
		{"platform=kind,logs.level=trace", "level"},
		{"platform=kind,controller.replicas=0", "replicas"},
		{"platform=kind,agent.resources.limits.memory=1GB", "memory"},
		{"platform=kind,prometheusRule.objective=100", "objective"},
		{"platform=kind,podMonitor.labels.release=1", "release"},
		{"platform=gke", "image.repository is empty"},
		{"platform=gke,image.repository=r", "image.tag is empty"},
		{"platform=kind,identity.enabled=false", "redirect.enabled requires identity.enabled"},
		{"platform=kind,agent.maxSurge=1,agent.maxUnavailable=1", "agent.maxSurge and agent.maxUnavailable are both set"},
		{"platform=kind,agent.maxUnavailable=0%", "agent.maxSurge and agent.maxUnavailable are both 0"},
		{"platform=kind,controller.hostNetwork=true", "the kubelet uses port 10250"},
		{"platform=kind,controller.hostNetwork=true,controller.port=9643", "the agent uses port 9643"},
		{"platform=kind,controller.port=9645", "metrics port"},
		{"platform=kind,controller.port=443", "port"},
		{"platform=kind,clusterDomain=Example.org.", "clusterDomain"},
		{"platform=kind,injection.resources.limits.gpu=1", "gpu"},
		{"platform=kind,injection.resources.limits.memory=128m", "128m"},
		{"platform=kind,injection.resources.requests.cpu=100Mi", "100Mi"},
		{"platform=kind,agent.resources.requests.memory=128m", "128m"},
		{"platform=kind,agent.resources.requests.memory=0.3G", "agent.resources.requests.memory=0.3G exceeds the limit 256Mi"},
		{"platform=kind,controller.enabled=true,controller.resources.limits.memory=64M", "raise controller.resources.limits.memory"},
		{"platform=kind,injection.resources.requests.cpu=1,injection.resources.limits.cpu=900m", "cpu=1 exceeds the limit 900m"},
		{`platform=kind,agent.podLabels.app\.kubernetes\.io/name=x`, "agent.podLabels sets app.kubernetes.io/name"},
		{`platform=kind,commonLabels.app\.kubernetes\.io/part-of=x`, "commonLabels sets app.kubernetes.io/part-of"},
		{"platform=kind,injection.method=webhook,controller.enabled=false", "injection.method=webhook requires controller.enabled=true"},
		{"platform=kind,clients.tls.enabled=true", "clients.tls.enabled=true requires controller.enabled=true"},
	} {
		if _, err := templateText(t, c.values); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v\nwant %q", c.values, err, c.want)
		}
	}
}

// Keys that are commented out in values.yaml must match platforms/default.yaml.
func TestValuesFileShowsWhatAppliesWithoutAPlatform(t *testing.T) {
	parse := func(text []byte) map[string]any {
		t.Helper()
		var v map[string]any
		if err := yaml.Unmarshal(text, &v); err != nil {
			t.Fatal(err)
		}
		return v
	}
	values, err := os.ReadFile("chart/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defaults, err := os.ReadFile("chart/platforms/default.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var fill func(into, from map[string]any)
	fill = func(into, from map[string]any) {
		for key, value := range from {
			has, isMap := into[key].(map[string]any)
			if !isMap && into[key] != nil {
				t.Errorf("values.yaml sets %s, so that no platform can", key)
			}
			if isMap {
				fill(has, value.(map[string]any))
			} else {
				into[key] = value
			}
		}
	}
	want := parse(values)
	fill(want, parse(defaults))
	if got := parse(regexp.MustCompile(`(?m)^#(  )`).ReplaceAll(values, []byte("$1"))); !reflect.DeepEqual(got, want) {
		t.Errorf("values.yaml shows\n%s\nand applied are\n%s", text(t, got), text(t, want))
	}
}

func TestUserValuesOverrideThePlatformPreset(t *testing.T) {
	values := "platform=openshift,image.repository=r,image.tag=t,agent.openshiftSCC=false,agent.resources.limits.memory=2Gi,agent.seccompProfile=RuntimeDefault"
	list := template(t, values)
	if slices.ContainsFunc(list, func(o *unstructured.Unstructured) bool { return o.GetName() == "fingerpost-scc" }) {
		t.Error("agent.openshiftSCC=false has no effect")
	}
	set := list[slices.IndexFunc(list, func(o *unstructured.Unstructured) bool { return o.GetKind() == "DaemonSet" })]
	agent := text(t, set.Object)
	for _, want := range []string{"memory: 2Gi", "cpu: 100m", "type: RuntimeDefault", "type: spc_t"} {
		if !strings.Contains(agent, want) {
			t.Errorf("no %q in\n%s", want, agent)
		}
	}
}

func TestInjectionFollowsWhatTheClusterHas(t *testing.T) {
	for _, c := range []struct {
		version, values string
		policies        bool
	}{
		{"1.37", "", true},
		{"1.36", "", true},
		{"1.35", ",controller.enabled=false", false}, // the validating policy must not be installed without the mutating policy
		{"1.37", ",injection.method=none", false},
		{"1.37", ",controller.enabled=true", true},
	} {
		out, err := templateText(t, "platform=kind"+c.values, "--kube-version", c.version)
		if err != nil {
			t.Error(err)
			continue
		}
		for _, name := range injects {
			kind, name, _ := strings.Cut(name, "/")
			has := slices.ContainsFunc(parse(t, []byte(out)), func(o *unstructured.Unstructured) bool { return o.GetKind() == kind && o.GetName() == name })
			if has != c.policies {
				t.Errorf("Kubernetes %s%s: %s %s is there: %v", c.version, c.values, kind, name, has)
			}
		}
	}
	if _, err := templateText(t, "platform=kind,injection.method=policy", "--kube-version", "1.35"); err == nil || !strings.Contains(err.Error(), "requires Kubernetes 1.36") {
		t.Errorf("a policy that the cluster does not have: %v", err)
	}
}

func TestChartWorksInAnotherNamespace(t *testing.T) {
	out, err := templateText(t, "platform=kind", "-n", "mesh")
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range parse(t, []byte(out)) {
		if ns := o.GetNamespace(); ns != "" && ns != "mesh" {
			t.Errorf("%s %s is in %s", o.GetKind(), o.GetName(), ns)
		}
	}
	if strings.Contains(out, "serviceaccount:fingerpost:") || strings.Contains(out, "namespace: fingerpost\n") || strings.Contains(out, "values: [fingerpost]") {
		t.Error("something names the namespace fingerpost")
	}
}

func TestEveryPlatformHasAFile(t *testing.T) {
	files, err := filepath.Glob("chart/platforms/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range files {
		got = append(got, strings.TrimSuffix(filepath.Base(f), ".yaml"))
	}
	want := append([]string{"default"}, platforms...)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("files for %v, want %v", got, want)
	}
}

func TestPackageHasASemanticVersionForEveryGitDescribe(t *testing.T) {
	version := regexp.MustCompile(`--version '([^']*)' --app-version '([^']*)'`)
	for _, c := range []struct{ describe, want string }{
		{"v1.2.3", "1.2.3"},
		{"v1.2.3-5-gabc1234-dirty", "1.2.3-5-gabc1234-dirty"},
		{"v1.2.3-rc.1", "1.2.3-rc.1"},
		{"0123456", "0.0.0-g0123456"}, // untagged; a numeric identifier cannot start with 0
	} {
		commands, err := exec.Command("make", "-n", "-C", "..", "chart", "VERSION="+c.describe).Output()
		if err != nil {
			t.Fatal(err)
		}
		m := version.FindSubmatch(commands)
		if m == nil || string(m[1]) != c.want || string(m[2]) != c.describe {
			t.Errorf("%s: %q\n%s", c.describe, m, commands)
			continue
		}
		dir := t.TempDir()
		if _, err := helm(t, "package", "chart", "--version", c.want, "--app-version", c.describe, "--destination", dir); err != nil {
			t.Error(err)
		}
		out, err := helm(t, "template", "fingerpost", filepath.Join(dir, "fingerpost-"+c.want+".tgz"), "--set", "image.repository=r")
		if err != nil || !strings.Contains(out, "image: r:"+c.describe+"\n") {
			t.Errorf("%s: the image has another tag: %v", c.describe, err)
		}
	}
}

func TestSidecarsHaveTheImageOfTheChart(t *testing.T) {
	const mine = "registry.example.com/envoy@sha256:0123"
	for values, want := range map[string]int{
		"platform=kind": 2, // the policy, and the agents, which flag outdated sidecars
		"platform=kind,controller.enabled=true,injection.method=webhook": 2, // the controller and the agents
		"platform=kind,controller.enabled=true":                          3,
	} {
		text, err := templateText(t, values+",injection.image="+mine)
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(text, mine); n != want || strings.Contains(text, injection.DefaultImage) {
			t.Errorf("%s: the image is named %d times, want %d", values, n, want)
		}
	}
	if text, err := templateText(t, "platform=kind"); err != nil || strings.Count(text, injection.DefaultImage) != 1 {
		t.Errorf("the default is not %s (%v)", injection.DefaultImage, err)
	}
}

func TestChartEmbedsTheRulesAndDashboardFiles(t *testing.T) {
	find := func(values, kind string) *unstructured.Unstructured {
		t.Helper()
		for _, o := range template(t, "platform=kind,"+values) {
			if o.GetKind() == kind {
				return o
			}
		}
		t.Fatalf("%s: no %s", values, kind)
		return nil
	}
	read := func(name string) string {
		t.Helper()
		text, err := os.ReadFile("chart/files/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	rule := find("prometheusRule.enabled=true,prometheusRule.objective=99.5,prometheusRule.labels.release=mine", "PrometheusRule")
	var want map[string]any
	if err := yaml.Unmarshal([]byte(strings.ReplaceAll(read("rules.yaml"), "99.9", "99.5")), &want); err != nil {
		t.Fatal(err)
	}
	if got := text(t, rule.Object["spec"]); got != text(t, want) || !strings.Contains(got, "(1 - 99.5 / 100)") || rule.GetLabels()["release"] != "mine" {
		t.Errorf("labels %v, rules\n%s", rule.GetLabels(), got)
	}
	rule = find("prometheusRule.enabled=true,prometheusRule.failureStatuses={UNAVAILABLE,DENIED}", "PrometheusRule")
	if got := fmt.Sprint(rule.Object["spec"]); strings.Count(got, `{grpc_status=~"UNAVAILABLE|DENIED"}`) != 1 {
		t.Errorf("the rules do not have the configured statuses:\n%s", got)
	}
	if _, err := templateText(t, "platform=kind,prometheusRule.failureStatuses={UNREACHABLE}"); err == nil {
		t.Error("a mistyped status was accepted")
	}
	dashboard := find("grafanaDashboard.enabled=true", "ConfigMap")
	got, _, err := unstructured.NestedString(dashboard.Object, "data", "fingerpost.json")
	if err != nil || got != read("dashboard.json") || dashboard.GetLabels()["grafana_dashboard"] != "1" {
		t.Errorf("%v, labels %v, dashboard\n%s", err, dashboard.GetLabels(), got)
	}
}
