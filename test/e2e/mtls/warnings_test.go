//go:build integration

package mtls_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const portsPolicy = `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: db, namespace: default}
spec:
  targetRefs: [{kind: Namespace}]
  rules:
    - name: sql
      sources: [{type: Workload, workload: {name: web}}]
      ports: [5432]
`

const omittedMethods = "grpc: [{service: a.A, methods: null}]"

// withRule returns [portsPolicy] with other fields in its rule.
func withRule(fields string) string { return strings.Replace(portsPolicy, "ports: [5432]", fields, 1) }

// chartCluster is an API server of its own, in which the chart is installed.
type chartCluster struct {
	*controllertest.Cluster
	t    *testing.T
	home string // of kubectl and helm
}

func TestRiskySettingsGetWarnings(t *testing.T) {
	c := &chartCluster{controllertest.NewCluster(t, harness.StartAPIServer(t)), t, t.TempDir()}
	must(t, c.run("", "helm", "install", "fingerpost", releasetest.Source(t, tools.LatestRelease, "daemonset/chart"),
		"-n", c.Namespace, "--take-ownership", "--set", "platform=kind,controller.enabled=true,injection.method=none"))
	rig.Eventually(t, testbed.Timeout, func() error { return c.apply(withRule(omittedMethods)) })
	must(t, c.run("", "helm", "upgrade", "fingerpost", "../../../daemonset/chart", "-n", c.Namespace, "--reuse-values", "--no-hooks"))
	c.checkBroadRules()
	c.checkSidecarMemory()
}

// run runs kubectl or helm. It returns an error with the output if the command fails.
func (c *chartCluster) run(stdin, tool string, args ...string) error {
	cmd := exec.Command(harness.Tool(c.t, tool), append(args, "--kubeconfig", c.Kubeconfig)...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Env = append(os.Environ(), "HOME="+c.home)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", tool, args, err, out)
	}
	return nil
}

func (c *chartCluster) apply(manifest string) error {
	return c.run(manifest, "kubectl", "apply", "-f", "-")
}

// checkFinding checks that fingerpost check reports the text.
func (c *chartCluster) checkFinding(about string, state preflight.State, text string) {
	c.t.Helper()
	var report preflight.Report
	must(c.t, preflight.Cluster(c.t.Context(), &report, c.Config, c.Namespace))
	if !slices.ContainsFunc(report.Findings, func(f preflight.Finding) bool {
		return f.About == about && f.State == state && strings.Contains(f.Found+f.Means, text)
	}) {
		c.t.Errorf("check does not report %q about %s: %+v", text, about, report.Findings)
	}
}

func (c *chartCluster) checkBroadRules() {
	t := c.t
	// tryRule waits until a dry run of the rule fails or warns with the text, or does neither if that is empty.
	tryRule := func(fields, text string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			err := c.run(withRule(fields), "kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-")
			if (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
				return fmt.Errorf("%q: got %v, want %q", fields, err, text)
			}
			return nil
		})
	}
	deny := func(fields, text string) {
		t.Helper()
		tryRule(fields, "denied request: "+text)
	}
	apply := func(fields, warning string) {
		t.Helper()
		tryRule(fields, warning)
		must(t, c.apply(withRule(fields)))
	}
	const allCalls = "these rules would allow all calls, because grpc is omitted or empty: sql"

	t.Log("a stored rule that allows everything by omission stays, also if its policy changes")
	deny("grpc:", allCalls)
	must(t, c.run("", "kubectl", "-n", "default", "patch", "authorizationpolicy", "db", "--type=merge", "-p", `{"spec": {"mode": "Shadow"}}`))
	c.checkFinding("rules that allow all", preflight.Note, "default/db (rule sql)")

	t.Log("a new or changed one is denied")
	deny("grpc: [{service: b.B, methods: null}]", "these rules would allow all methods of a service")
	deny("ports: [80]\n      grpc:", allCalls)
	apply("ports: [80]\n      allCalls: true", "")
	apply("ports: [81]", "")
	apply("ports:\n      grpc: [{service: a.A, methods: [Get]}]", "on all ports")
	apply("allCalls: true", "")
	apply(`grpc: [{service: a.A, methods: ["*"]}]`, "")
	deny(omittedMethods, "these rules would allow all methods of a service")
	for _, rule := range []string{"allCalls: false", "allCalls: true\n      grpc: [{service: a.A}]"} {
		if err := c.apply(withRule(rule)); !strings.Contains(fmt.Sprint(err), "is invalid") {
			t.Errorf("%q: %v", rule, err)
		}
	}
}

func (c *chartCluster) checkSidecarMemory() {
	c.t.Log("check reports an mTLS sidecar with too little memory to shed a flood")
	for name, limit := range map[string]string{"enough": "512Mi", "low": "256Mi"} {
		pod := podtest.New(c.Namespace, name, podtest.Label(mtls.Label, mtls.Permissive))
		pod.Spec.Containers = []corev1.Container{{
			Name:      wellknown.SidecarContainer,
			Ports:     []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}},
			Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(limit)}},
		}}
		defer c.Remove(c.t, c.CreatePod(c.t, pod))
	}
	c.checkFinding("sidecar memory limits", preflight.Note, "below 512Mi: "+c.Namespace+"/low (256Mi)")
}
