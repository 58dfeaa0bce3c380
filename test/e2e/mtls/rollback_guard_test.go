//go:build integration

package mtls_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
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

// guardedCluster is an API server of its own, in which the chart is installed.
type guardedCluster struct {
	*controllertest.Cluster
	t        *testing.T
	previous string // the directory with the chart and the kustomizations of v0.2.0
}

// run runs kubectl or helm. It returns an error with the output if the command fails.
func (c *guardedCluster) run(stdin, tool string, args ...string) error {
	cmd := exec.Command(harness.Tool(c.t, tool), append(args, "--kubeconfig", c.Kubeconfig)...)
	cmd.Stdin, cmd.Env = strings.NewReader(stdin), append(os.Environ(), "HOME="+c.previous)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", tool, args, err, out)
	}
	return nil
}

func (c *guardedCluster) helm(args ...string) error {
	return c.run("", "helm", append(args, "--no-hooks", "-n", c.Namespace)...)
}

func (c *guardedCluster) apply(manifest string) error {
	return c.run(manifest, "kubectl", "apply", "-f", "-")
}

// waitDenied waits until a dry run of applying the previous CRD is denied with the text, or is allowed if text is empty.
func (c *guardedCluster) waitDenied(text string) {
	c.t.Helper()
	rig.Eventually(c.t, testbed.Timeout, func() error {
		manifest := c.previous + "/components/controller/authorization.yaml"
		err := c.run("", "kubectl", "apply", "--dry-run=server", "-f", manifest)
		switch {
		case text == "":
			return err
		case err == nil || !strings.Contains(err.Error(), text):
			return fmt.Errorf("the previous CRD is not denied with %q: %v", text, err)
		}
		return nil
	})
}

// checkFinding checks that fingerpost check reports the text.
func (c *guardedCluster) checkFinding(about string, state preflight.State, text string) {
	c.t.Helper()
	var report preflight.Report
	must(c.t, preflight.Cluster(c.t.Context(), &report, c.Config, c.Namespace))
	if !slices.ContainsFunc(report.Findings, func(f preflight.Finding) bool {
		return f.About == about && f.State == state && strings.Contains(f.Found+f.Means, text)
	}) {
		c.t.Errorf("check does not report %q about %s: %+v", text, about, report.Findings)
	}
}

func (c *guardedCluster) addAgentPod(node string, with map[string]string) {
	pod := podtest.NewAgent(c.Namespace, node, node)
	pod.Annotations = with
	c.SetReady(c.t, c.CreatePod(c.t, pod), true, "127.0.0.1")
}

func TestRollbackWidensNoRule(t *testing.T) {
	previousAgent := harness.Release(t, harness.SecondRelease)
	previous := releasetest.Source(t, harness.SecondRelease, "daemonset")
	c := &guardedCluster{controllertest.NewCluster(t, harness.StartAPIServer(t)), t, previous}
	const chart, values = "../../../daemonset/chart", "platform=kind,controller.enabled=true,injection.method=none"
	must(t, c.helm("install", "fingerpost", c.previous+"/chart", "--take-ownership", "--set", values))
	must(t, c.helm("upgrade", "fingerpost", chart, "--set", values))

	t.Log("before the controller has run, the use of ports is unknown")
	c.waitDenied("has not checked the policies")
	asController := c.ControllerConfig()
	_, stopController := c.StartControllerAs(asController)
	c.waitDenied("")
	client, err := kubernetes.NewForConfig(asController)
	must(t, err)
	defer harness.CloseIdleConnections(asController)
	for _, patch := range []string{
		`{"spec":{"names":{"shortNames":["other"]}}}`,
		`{"metadata":{"annotations":{"meta.helm.sh/release-name":null}}}`,
		`{"metadata":{"finalizers":["example.com/other"]}}`,
	} {
		request := client.RESTClient().Patch(types.MergePatchType).AbsPath(authz.CRDsPath, authz.CRDName)
		err := request.Body([]byte(patch)).Do(t.Context()).Error()
		if err == nil || !strings.Contains(err.Error(), "may only change the annotation") {
			t.Errorf("the controller applies the patch %s: %v", patch, err)
		}
	}

	c.checkBroadRules()
	c.checkSidecarMemory()

	t.Log("a policy with ports blocks the rollback, but not upgrades")
	must(t, c.apply(portsPolicy))
	c.waitDenied("Delete the rules that have ports from default/db, then try again")
	must(t, c.helm("upgrade", "fingerpost", chart, "--set", values))
	c.addAgentPod("new", map[string]string{annotations.BootstrapVersion: "4"})
	c.checkFinding("rules with ports", preflight.Good, "default/db")
	for _, serverSide := range []string{"true", "false"} { // a retry must not delete the guard either
		if c.helm("rollback", "fingerpost", "1", "--server-side="+serverSide) == nil {
			t.Error("the rollback succeeded")
		}
		c.waitDenied("default/db")
	}

	t.Log("the previous agent allows nothing by that policy")
	c.addAgentPod("old", nil)
	c.checkFinding("rules with ports", preflight.Note, "default/db, but agents of v0.2.0 or earlier run on 1 node (old)")
	c.checkFinding("tunnels", preflight.Note, "1 node (old)")
	node := testbed.NewNode(t)
	args := node.AgentArgs("--source", "kube", "--kubeconfig", c.Kubeconfig)
	agent := node.StartAgentCommand(t, exec.Command(previousAgent, args...)).WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if state := agent.Part("authorization"); !strings.Contains(state, `unknown field "ports"`) {
			return fmt.Errorf("the previous agent reports %q", state)
		}
		return nil
	})

	t.Log("without such rules, the rollback needs no other step")
	must(t, c.helm("upgrade", "fingerpost", chart, "--set", values))
	must(t, c.apply(strings.Replace(portsPolicy, "ports: [5432]", "grpc: [{service: a.A}]", 1)))
	c.waitDenied("")
	stopController()
	must(t, c.helm("rollback", "fingerpost", "1"))
	if err := c.apply(portsPolicy); err == nil {
		t.Error("the CRD still has ports after the rollback")
	}

	t.Log("check reports a policy that the controller has missed, and the guard does not block an uninstall")
	must(t, c.helm("upgrade", "fingerpost", chart, "--set", values))
	rig.Eventually(t, testbed.Timeout, func() error { return c.apply(portsPolicy) })
	must(t, c.run("", "kubectl", "delete", "pod", "old", "-n", c.Namespace, "--force"))
	c.checkFinding("rules with ports", preflight.Note, "has not recorded")
	must(t, c.run("", "kubectl", "annotate", "--overwrite", "crd", authz.CRDName, authz.PortsAnnotation+"=default/db"))
	must(t, c.helm("uninstall", "fingerpost"))
}
