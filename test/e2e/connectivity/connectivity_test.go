//go:build integration

// Package connectivity_test runs fingerpost test against an API server, with the pods as processes.
package connectivity_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// runTimeout is an upper bound for a run of fingerpost test, which has its own timeouts.
const runTimeout = 3 * time.Minute

// newCluster returns a cluster with Fingerpost's DaemonSet and its injection by labels.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{APIServer: harness.SharedAPIServer(t), RedirectNode: testbed.NewRedirectNode(t), t: t, pods: map[types.UID]*runningPod{}, pull: true, mount: true}
	c.Network.Sysctl(t, "ipv4/ip_forward", "1") // the node routes between its pods
	c.EgressPort = injection.DefaultEgressPort
	labels := map[string]string{"app.kubernetes.io/name": "fingerpost"}
	agents := c.Namespace(t)
	t.Setenv("FINGERPOST_AGENTS_NAMESPACE", agents) // the flag of fingerpost test
	c.agents = agents
	if _, err := c.Client.AppsV1().DaemonSets(agents).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost"},
		Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "agent", Image: "fingerpost:test", Env: []corev1.EnvVar{{Name: "FINGERPOST_REDIRECT", Value: "true"}},
			}}},
		}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	return c
}

// injectByLabel installs the admission policies, and waits until they are active.
func (c *cluster) injectByLabel() {
	c.t.Helper()
	text, err := injection.Policies(injection.Options{})
	if err != nil {
		c.t.Fatal(err)
	}
	client, err := dynamic.NewForConfig(c.Config)
	if err != nil {
		c.t.Fatal(err)
	}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var u unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(document), &u.Object); err != nil {
			c.t.Fatal(err)
		}
		resource := strings.ToLower(strings.Replace(u.GetKind()+"s", "Policys", "Policies", 1))
		objects := client.Resource(schema.GroupVersionResource{Group: "admissionregistration.k8s.io", Version: "v1", Resource: resource})
		if _, err := objects.Create(c.t.Context(), &u, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			c.t.Fatal(err)
		}
		c.t.Cleanup(func() { _ = objects.Delete(context.Background(), u.GetName(), metav1.DeleteOptions{}) })
	}
	rig.Eventually(c.t, testbed.Timeout, func() error {
		probe := podtest.New("default", "p", podtest.Label(injection.Label, injection.Envoy), podtest.Container("app"))
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		p, err := c.Client.CoreV1().Pods("default").Create(c.t.Context(), probe, dryRun)
		if err == nil && !injection.Injected(p) {
			err = errors.New("the pod is not injected")
		}
		return err
	})
}

// command is a running fingerpost test.
type command struct {
	*rig.Command
	out bytes.Buffer
}

func (c *cluster) startTest(args ...string) *command {
	c.t.Helper()
	r := &command{}
	cmd := exec.Command(testbed.Program, append([]string{"test", "-o", "json", "--kubeconfig", c.Kubeconfig}, args...)...)
	cmd.Stdout = &r.out
	r.Command = rig.LaunchForTest(c.t, "fingerpost test", cmd, nil)
	return r
}

// rows simulates the cluster until the command exits, and returns its rows by path.
func (c *cluster) rows(r *command, code int) map[string]pathRow {
	c.t.Helper()
	rig.Eventually(c.t, runTimeout, func() error {
		c.step()
		select {
		case <-r.Done:
			return nil
		default:
			return errors.New("fingerpost test is running")
		}
	})
	c.t.Logf("exit %d\n%s%s", r.Cmd.ProcessState.ExitCode(), r.out.String(), r.Log.String())
	var list []pathRow
	if err := json.Unmarshal(r.out.Bytes(), &list); err != nil && r.out.Len() > 0 {
		c.t.Fatal(err)
	}
	rows := map[string]pathRow{}
	for _, row := range list {
		rows[row.Path] = row
	}
	if got := r.Cmd.ProcessState.ExitCode(); got != code {
		c.t.Errorf("exit %d, want %d", got, code)
	}
	left, err := c.Client.CoreV1().Namespaces().List(c.t.Context(), metav1.ListOptions{LabelSelector: ownNamespaces})
	if err != nil || len(left.Items) > 0 {
		c.t.Errorf("%v; these namespaces are left: %v", err, left.Items)
	}
	return rows
}

func TestEveryPathIsCalled(t *testing.T) {
	c := newCluster(t)
	c.injectByLabel()
	c.StartRedirectingAgent()
	c.loseAgents()
	// Instead of kube-proxy, a server listens on the ClusterIP and handles the calls that are not redirected.
	r := c.startTest()
	rig.Eventually(t, testbed.Timeout, func() error {
		s, err := c.Client.CoreV1().Services("fingerpost-test").Get(t.Context(), "server", metav1.GetOptions{})
		if err == nil {
			c.StartHostServer("by-kube-proxy", s.Spec.ClusterIP+":50051", echoService)
		}
		return err
	})
	rows := c.rows(r, 0)
	for path, by := range map[string]string{
		"direct, without Fingerpost": "by-kube-proxy", "redirected to the sidecar": "server-", "the sidecar's port 15001": "server-",
		"to a pod of the same node": "server-1", "to a pod of another node": "server-2", "gRPC's xDS client, no sidecar": "server-",
	} {
		if row := rows[path]; row.State != "ok" || !strings.HasPrefix(row.Detail, by) {
			t.Errorf("%s: %+v, want an answer of %s", path, row, by)
		}
	}
	for _, path := range []string{"gRPC's xDS client, agent by TLS", "sidecar, Pod Security restricted"} {
		if row := rows[path]; row.State != "not tried" || !strings.Contains(row.Detail, "controller") {
			t.Errorf("%s: %+v", path, row)
		}
	}
	if row := rows["nodes without a ready agent"]; row.State != "not tried" || row.Detail != "n8, 1 node without an agent pod" {
		t.Errorf("the missing agents are reported as %+v", row)
	}
}

// loseAgents adds two nodes to the DaemonSet: n8, whose agent is not ready, and one without a pod.
func (c *cluster) loseAgents() {
	sets := c.Client.AppsV1().DaemonSets(c.agents)
	set, err := sets.Patch(c.t.Context(), "fingerpost", types.MergePatchType,
		[]byte(`{"status": {"desiredNumberScheduled": 2}}`), metav1.PatchOptions{}, "status")
	if err != nil {
		c.t.Fatal(err)
	}
	pod := &corev1.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
	pod.Name, pod.Namespace, pod.Spec.NodeName = "agent", c.agents, "n8"
	c.CreatePod(c.t, pod)
}

func TestCauseOfAFailure(t *testing.T) {
	c := newCluster(t)
	c.pull = false
	rows := c.rows(c.startTest("--timeout", "10s"), 1)
	if row := rows["start of the servers"]; row.State != "failed" || !strings.Contains(row.Detail, "ImagePullBackOff") || !strings.Contains(row.Next, "kubectl") {
		t.Errorf("%+v", rows)
	}
	if row := rows["redirected to the sidecar"]; row.State != "not tried" {
		t.Errorf("%+v", row)
	}
}

// The cluster has a controller, so that there are clients in both namespaces.
func TestCauseOfClientsThatDoNotStart(t *testing.T) {
	c := newCluster(t)
	c.injectByLabel()
	c.mount = false
	labels := map[string]string{"app": "c"}
	if _, err := c.Client.AppsV1().Deployments(c.agents).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost-controller"},
		Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "controller", Image: "fingerpost"}}},
		}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	rows := c.rows(c.startTest("--timeout", "10s"), 1)
	for _, path := range []string{"direct, without Fingerpost", "redirected to the sidecar", "gRPC's xDS client, agent by TLS", "sidecar, Pod Security restricted"} {
		if row := rows[path]; row.State != "failed" || !strings.Contains(row.Detail, `FailedMount: configmap "fingerpost-ca" not found`) {
			t.Errorf("%s: %+v", path, row)
		}
	}
}

func TestNothingStaysAfterAnInterruptionOrAKill(t *testing.T) {
	c := newCluster(t)
	c.pull = false
	killed := c.startTest()
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := c.Client.CoreV1().Pods("fingerpost-test").Get(t.Context(), "server-2", metav1.GetOptions{})
		return err
	})
	if err := killed.Cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-killed.Done

	interrupted := c.startTest()
	rig.Eventually(t, testbed.Timeout, func() error { // it first removes the leftovers
		c.step()
		if !strings.Contains(interrupted.Log.String(), "ImagePullBackOff") {
			return errors.New("the servers are not there yet")
		}
		return nil
	})
	if err := interrupted.Cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	c.rows(interrupted, 1)
	if text := interrupted.Log.String(); !strings.Contains(text, "removing leftovers from an earlier run") || !strings.HasSuffix(text, "fingerpost: test: interrupted\n") {
		t.Errorf("%s", text)
	}
}

func TestNamespacesOfOthersAreLeftAlone(t *testing.T) {
	c := newCluster(t)
	foreign := c.Namespace(t)
	testbed.CheckRefused(t, 1, "was not created by this test", nil, "test", "--kubeconfig", c.Kubeconfig, "--test-namespace", foreign)
	if n, err := c.Client.CoreV1().Namespaces().Get(t.Context(), foreign, metav1.GetOptions{}); err != nil || n.DeletionTimestamp != nil {
		t.Errorf("%v, %v", n, err)
	}
	testbed.CheckRefused(t, 1, "install Fingerpost first", nil, "test", "--kubeconfig", c.Kubeconfig, "--agents-namespace", foreign)
}

// The gRPC service and port of the server that "fingerpost test" starts.
const (
	echoService = "fingerpost.test.v1.Echo"
	echoPort    = 50051
)

// pathRow is a row of "fingerpost test -o json".
type pathRow struct{ Path, State, Detail, Next string }
