//go:build integration

package symptoms_test

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const agentsNamespace = "fingerpost"

const baseObjects = `{apiVersion: v1, kind: Namespace, metadata: {name: ` + namespace + `}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: ` + otherNamespace + `}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: kubelet-config, namespace: kube-system},
 data: {kubelet: "clusterDomain: cluster.local"}}`

// world is a cluster with one node, on which the Helm chart is installed.
type world struct {
	*testbed.TLSNode
	applied   *spec
	tally     tally
	revisions int

	servers []*server
	client  *client
	// service is the stored Service, or nil.
	service *corev1.Service
	// resume continues the processes that hang.
	resume []func()
}

func newWorld(t *testing.T) *world {
	api := harness.SharedAPIServer(t)
	api.InstallCRDs(t, harness.GatewayCRDs(t)...)
	runTool(t, api, "", "helm", "install", "fingerpost", "../../../daemonset/chart", "-n", agentsNamespace,
		"--create-namespace", "--no-hooks", "--set", "platform=kind,controller.enabled=true")
	// The API server cannot reach the controller's Service.
	runTool(t, api, "", "kubectl", "delete", "apiservice", "v1alpha1.view.fingerpost.dev")
	runTool(t, api, baseObjects, "kubectl", "create", "-f", "-")

	t.Setenv("FINGERPOST_BALANCE_DETECTED_PORTS", "true") // as the chart does
	w := &world{
		TLSNode: testbed.NewTLSNode(t, func(o *controller.Options) { o.Namespace = agentsNamespace }),
		applied: &spec{},
	}
	w.API.NS = namespace
	w.publishAgent()
	w.setControllerReplicas(2)
	w.dropUnknownClusterIPs()
	w.waitForInjection()
	t.Cleanup(w.resumeAll)
	return w
}

// publishAgent lets commands reach the agent by kubectl exec.
func (w *world) publishAgent() {
	w.API.ServeExec(w.T, "n1", func(_ string, args []string) *exec.Cmd {
		if len(args) == 0 { // a request for logs
			return nil
		}
		cmd := exec.Command(testbed.Program, args[1:]...)
		cmd.Env = append(os.Environ(), "FINGERPOST_ADMIN_SOCKET="+w.AdminSocket)
		return cmd
	})
	nodes := w.API.Client.CoreV1().Nodes()
	node, err := nodes.Get(w.T.Context(), "n1", metav1.GetOptions{})
	must(w.T, err)
	node.Status.NodeInfo = corev1.NodeSystemInfo{OperatingSystem: "linux", Architecture: "amd64", KernelVersion: "6.12.0"}
	_, err = nodes.UpdateStatus(w.T.Context(), node, metav1.UpdateOptions{})
	must(w.T, err)

	daemonSet, err := w.API.Client.AppsV1().DaemonSets(agentsNamespace).Get(w.T.Context(), "fingerpost", metav1.GetOptions{})
	must(w.T, err)
	pod := &corev1.Pod{ObjectMeta: daemonSet.Spec.Template.ObjectMeta, Spec: daemonSet.Spec.Template.Spec}
	pod.Namespace = agentsNamespace
	pod.Name = "fingerpost-n1"
	pod.Spec.NodeName = node.Name
	pod = w.API.CreatePod(w.T, pod)
	w.API.SetReady(w.T, pod, true, "127.0.0.1")
}

func (w *world) setControllerReplicas(ready int32) {
	deployments := w.API.Client.AppsV1().Deployments(agentsNamespace)
	d, err := deployments.Get(w.T.Context(), "fingerpost-controller", metav1.GetOptions{})
	must(w.T, err)
	d.Status.Replicas = *d.Spec.Replicas
	d.Status.ReadyReplicas = min(ready, d.Status.Replicas)
	_, err = deployments.UpdateStatus(w.T.Context(), d, metav1.UpdateOptions{})
	must(w.T, err)
}

func (w *world) waitForInjection() {
	probe := podtest.New("", "probe", podtest.Label(injection.Label, injection.Envoy), podtest.Container("app"))
	rig.Eventually(w.T, testbed.Timeout, func() error {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		admitted, err := w.API.Client.CoreV1().Pods(namespace).Create(w.T.Context(), probe, dryRun)
		if err == nil && !injection.Injected(admitted) {
			return fmt.Errorf("pod %s is not injected", probe.Name)
		}
		return err
	})
}

// apply changes the cluster to match a spec.
func (w *world) apply(s *spec) {
	old := w.applied
	w.applied = s
	w.resumeAll()
	w.restartProcesses(old)
	w.applyService()
	w.applyServers(old)
	if s.route != old.route {
		w.replaceObject(old.route.manifest(), s.route.manifest())
	}
	if s.policy != old.policy {
		w.replaceObject(policyManifest(old.policy), policyManifest(s.policy))
	}
	if !reflect.DeepEqual(s.client, old.client) {
		w.rollOutClient()
	}
	w.breakProcesses()
}

func (w *world) resumeAll() {
	for _, resume := range w.resume {
		resume()
	}
	w.resume = nil
}

// restartProcesses starts the processes that an earlier spec has stopped.
func (w *world) restartProcesses(old *spec) {
	if old.agent == stopped {
		w.RestartAgent()
	}
	if old.controller == stopped {
		w.StartController()
		w.setControllerReplicas(2)
	}
	if old.clientSidecar == stopped {
		w.startSidecar(w.client.TLSPod)
	}
	if old.serverSidecars == stopped {
		for _, s := range w.servers {
			w.startSidecar(s.TLSPod)
		}
	}
}

func (w *world) breakProcesses() {
	s := w.applied
	if s.agent != running {
		w.breakProcess(s.agent, w.Agent.Process.Process.Pid, w.Agent.Kill)
	}
	if s.controller == stopped {
		w.StopController()
		w.setControllerReplicas(0)
	}
	if s.clientSidecar != running {
		w.breakSidecar(s.clientSidecar, w.client.TLSPod)
	}
	if s.serverSidecars != running {
		for _, server := range w.servers {
			w.breakSidecar(s.serverSidecars, server.TLSPod)
		}
	}
}

func (w *world) breakSidecar(state processState, p *testbed.TLSPod) {
	w.breakProcess(state, p.Sidecar.Pid(), func() { w.crashSidecar(p) })
}

func (w *world) breakProcess(state processState, pid int, stop func()) {
	if state == hung {
		w.resume = append(w.resume, harness.Pause(w.T, pid))
	} else {
		stop()
	}
}

// replaceObject applies a manifest, or deletes the old one if the new one is empty.
func (w *world) replaceObject(old, manifest string) {
	if manifest == "" {
		runTool(w.T, w.API.APIServer, old, "kubectl", "delete", "-f", "-")
	} else {
		runTool(w.T, w.API.APIServer, manifest, "kubectl", "apply", "-f", "-")
	}
}

// The name of the route differs from the Service's, so that the test can tell whether a command names it.
const routeName = "canary"

func (r route) manifest() string {
	if r.kind == "" {
		return ""
	}
	return fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: %s, metadata: {name: %s, namespace: %s},
		spec: {parentRefs: [{group: "", kind: Service, %s}], rules: [%s]}}`,
		r.kind, routeName, namespace, cmp.Or(r.parent, "name: cart"), r.rules)
}

func policyManifest(spec string) string {
	if spec == "" {
		return ""
	}
	return fmt.Sprintf(`{apiVersion: policy.fingerpost.dev/v1alpha1, kind: AuthorizationPolicy,
		metadata: {name: lockdown, namespace: %s}, spec: {%s}}`, namespace, spec)
}

// runTool runs helm or kubectl. manifest is YAML for its standard input.
func runTool(t *testing.T, api *harness.APIServer, manifest, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Tool(t, name), args...)
	cmd.Env = []string{"KUBECONFIG=" + api.Kubeconfig, "HOME=" + t.TempDir()}
	cmd.Stdin = strings.NewReader("---\n" + strings.ReplaceAll(manifest, "\t", " "))
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", filepath.Base(name), args, err, output)
	}
}
