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
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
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

// chartCluster is an API server of its own, in which the chart is installed.
type chartCluster struct {
	*controllertest.Cluster
	t    *testing.T
	home string // of kubectl and helm
}

func TestRiskySettingsGetWarnings(t *testing.T) {
	c := &chartCluster{controllertest.NewCluster(t, harness.StartAPIServer(t)), t, t.TempDir()}
	must(t, c.run("", "helm", "install", "fingerpost", "../../../daemonset/chart", "-n", c.Namespace, "--take-ownership",
		"--set", "platform=kind,controller.enabled=true,injection.method=none"))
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
	t.Log("a rule that allows everything by omission gets a warning")
	// apply applies the rule, after a dry run has printed the warning, or no warning if that is empty.
	apply := func(rule, warning string) {
		t.Helper()
		manifest := strings.Replace(portsPolicy, "ports: [5432]", rule, 1)
		rig.Eventually(t, testbed.Timeout, func() error {
			err := c.run(manifest, "kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-")
			if (err == nil) != (warning == "") || !strings.Contains(fmt.Sprint(err), warning) {
				return fmt.Errorf("%q: got %v, want the warning %q", rule, err, warning)
			}
			return nil
		})
		must(t, c.apply(manifest))
	}
	apply("grpc:", "allow all calls, because grpc is omitted or empty: sql")
	apply("grpc: [{service: a.A, methods: null}]", "because methods is omitted or empty: sql")
	c.checkFinding("rules that allow all", preflight.Note, "default/db (rule sql)")
	apply("ports: [80]\n      grpc:", "because grpc is omitted or empty: sql")
	apply("ports: [81]", "")
	apply("ports:\n      grpc: [{service: a.A, methods: [Get]}]", "on all ports")
	apply("allCalls: true", "")
	apply(`grpc: [{service: a.A, methods: ["*"]}]`, "")
	for _, rule := range []string{"allCalls: false", "allCalls: true\n      grpc: [{service: a.A}]"} {
		if err := c.apply(strings.Replace(portsPolicy, "ports: [5432]", rule, 1)); !strings.Contains(fmt.Sprint(err), "is invalid") {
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
