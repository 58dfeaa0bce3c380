//go:build integration

package check_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	good    = preflight.Good
	note    = preflight.Note
	missing = preflight.Missing
	summary = "what will work"
)

func TestEveryPrintedCommandRuns(t *testing.T) {
	harness.Tool(t, "helm")
	printed := map[string]bool{}
	t.Run("webhook", func(t *testing.T) {
		u := newUser(t, startManagedCluster(t), printed)
		startNode(u)
		install(u)
		inspectPods(u)
		inspectAgents(u)
		removeController(u)
		controller := closePort(u)
		misconfigure(u)
		openPort(u, controller)
		restrictNamespace(u)
		restartForTLS(u)
	})
	t.Run("policy", func(t *testing.T) {
		u := newUser(t, harness.StartAPIServer(t), printed)
		u.apply(`{apiVersion: v1, kind: Node, metadata: {name: kind-worker}, spec: {providerID: "kind://docker/kind/kind-worker"}}`)
		u.run(u.expect(summary, good, "platform=kind").Command)
		u.expect("injection", good)
		u.do("kubectl delete mutatingadmissionpolicybinding fingerpost-inject")
		u.fix("injection", missing, "nothing injects")
		replaceStuckPods(u)
		blockTLSPort(u)
		failUninstall(u)
		useOtherCharts(u)
	})
	if !t.Failed() {
		checkAllRan(t, printed)
	}
}

// startManagedCluster starts an API server without MutatingAdmissionPolicies. It restricts priority classes like GKE,
// and has a default Pod Security level like Talos.
func startManagedCluster(t *testing.T) *harness.APIServer {
	t.Helper()
	proxy, dir := harness.NewAuthority(t), t.TempDir()
	certificate, key := harness.WriteKeyPair(t, proxy.IssueUser(t, "front-proxy-client"))
	must(t, os.WriteFile(filepath.Join(dir, "ca.crt"), proxy.PEM, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "admission.yaml"), []byte(`
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: baseline}
      exemptions: {namespaces: [kube-system]}
`), 0o600))
	return harness.StartAPIServerWith(t, "--emulated-version=1.34", "--admission-control-config-file="+dir+"/admission.yaml",
		"--requestheader-client-ca-file="+dir+"/ca.crt", "--requestheader-allowed-names=front-proxy-client",
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group",
		"--proxy-client-cert-file="+certificate, "--proxy-client-key-file="+key)
}

// startNode creates the node n1, whose kubelet executes commands next to a real agent.
func startNode(u *user) *testbed.Node {
	node := testbed.NewNode(u.t)
	manifest := testbed.NewManifest(u.t)
	client := testbed.NewPod("web-1-a", testbed.NextAddr(), 1)
	client.Spec.Containers[0].Ports = nil
	manifest.Pods = append(manifest.Pods, client)
	node.StartAgent(u.t, "--source", manifest.Write().Source(), "--node-name", "n1", "--observe=false").WaitReady()
	u.ServeExec(u.t, "n1", func(_ string, args []string) *exec.Cmd {
		if len(args) == 0 { // a request for logs
			return nil
		}
		cmd := exec.Command(testbed.Program, args[1:]...)
		cmd.Env = append(os.Environ(), "FINGERPOST_ADMIN_SOCKET="+node.AdminSocket)
		return cmd
	})
	u.do(`kubectl label node n1 cloud.google.com/gke-nodepool=pool &&
		kubectl patch node n1 --subresource=status -p '{"status": {"allocatable": {"cpu": "1", "memory": "4Gi", "pods": "10"}}}' &&
		kubectl -n kube-system create configmap coredns --from-literal='Corefile=kubernetes corp.example in-addr.arpa {}'`)
	return node
}

func install(u *user) {
	if f := u.expect(summary, note, "--install-image", "platform=gke"); f.Command != "" {
		u.t.Errorf("without an image, check prints %s", f.Command)
	}
	u.run(u.expect("Pod Security", missing, "default level", "first create namespace fingerpost").Command)
	u.expect("Pod Security", note, "default level", "install with controller.enabled=true")
	u.do("kubectl label namespace fingerpost pod-security.kubernetes.io/enforce-")
	u.run(u.expect("Pod Security", missing, "namespace fingerpost forbids").Command)

	for i, image := range []string{"registry.example/fingerpost@sha256:" + strings.Repeat("a", 64), "registry.example:5000/fingerpost:0123"} {
		if i > 0 {
			u.do("helm uninstall fingerpost -n fingerpost")
		}
		u.flags = "--install-image " + image
		command := u.expect(summary, good, "helm install").Command
		if table := u.do(u.checkCommand()); !strings.HasSuffix(table, "To install Fingerpost:\n  "+command+"\n") {
			u.t.Errorf("the table does not end with %s:\n%s", command, table)
		}
		u.run(command)
		if got := u.do("kubectl -n fingerpost get daemonset fingerpost -o jsonpath={..containers[0].image}"); got != image {
			u.t.Errorf("installed the image %s, want %s", got, image)
		}
	}
	u.expect("DNS domain", good, "corp.example")
}

func inspectPods(u *user) {
	u.expect("agents", missing, "n1")
	u.expect("injection", missing, "no controller replica is ready")
	for _, name := range []string{"old", "new"} {
		pod := podtest.NewAgent("fingerpost", name, "n1")
		pod.Spec.Containers[0].Image = "fingerpost:" + name
		u.SetReady(u.t, u.CreatePod(u.t, pod), name == "old")
	}
	crashing := u.SetStatus(u.t, "fingerpost", "new", func(s *corev1.PodStatus) {
		s.ContainerStatuses = []corev1.ContainerStatus{{Name: "agent", State: corev1.ContainerState{
			Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"},
		}}}
	})
	f := u.expect("pods that do not start", missing, "CrashLoopBackOff")
	if table, _ := u.shell(u.checkCommand() + " -o wide"); !strings.Contains(table, " inspect: "+f.Inspect+"\n") {
		u.t.Errorf("the table lacks %s:\n%s", f.Inspect, table)
	}
	u.Remove(u.t, crashing)
}

// troubledAgent is an agent client that responds with fixed problems.
type troubledAgent []diagnosis.Problem

func (troubledAgent) Agents(context.Context) ([]agents.Agent, error) {
	return []agents.Agent{{Node: "n1", Pod: "old", Ready: true}}, nil
}

func (a troubledAgent) Get(context.Context, agents.Agent, string, url.Values) ([]byte, error) {
	return json.Marshal(health.Report{Problems: a})
}

// inspectAgents runs the commands for imitated problems against the real agent.
func inspectAgents(u *user) {
	r := &preflight.Report{Shell: preflight.Shell{Program: "kubectl fingerpost", Kubeconfig: u.Kubeconfig, Context: "test"}}
	for _, p := range []diagnosis.Problem{
		diagnosis.ConfigRejected.Raise("rejected cds"),
		diagnosis.NodeUnreachable.Raise("node n2 is unreachable"),
		diagnosis.RelaysUnavailable.Raise("no relays are available"),
		diagnosis.AgentNotReady.Raise("the agent is not ready"),
		diagnosis.SourceNotSynced.Raise("cache not synced"),
		diagnosis.SidecarUndersized.Raise("1 sidecar needs more CPU").In(health.Sizing),
	} {
		preflight.Agents(u.t.Context(), r, troubledAgent{p})
	}
	u.read(r)
}

func removeController(u *user) {
	u.do("kubectl -n fingerpost scale deployment fingerpost-controller --replicas=0")
	u.run(u.expect("controller", missing, "scaled to 0").Command)
	u.expect("controller", missing, "0 of 2")

	u.do("kubectl -n fingerpost delete deployment fingerpost-controller")
	u.run(u.expect("APIService", missing, "the controller was removed").Command)
	u.run(u.expect("injection", missing, "the controller was removed").Command)

	u.setValues("controller.enabled=false")
	u.apply(`
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: cart, namespace: shop}
spec: {targetRefs: [{kind: Deployment, name: cart}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop, labels: {fingerpost.dev/inject: envoy}}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}`)
	u.expect("namespace shop", missing, "nothing injects", "deployment/web")
	enable := u.expect("injection", note, "injection.method=auto and controller.enabled=true").Command
	u.run(u.expect("authorization policies", missing, "shop/cart").Command)
	u.run(enable)
}

// closePort starts a controller that the API server cannot reach, and returns its port.
func closePort(u *user) string {
	u.do(`kubectl -n fingerpost patch deployment fingerpost-controller --subresource=status -p '{"status": {"replicas": 2, "readyReplicas": 2}}'`)
	u.expect("injection", missing, "has not published its CA bundle")
	cluster := controllertest.NewCluster(u.t, u.APIServer)
	cluster.Namespace = "fingerpost"
	_, port, err := net.SplitHostPort(cluster.StartController().Address())
	must(u.t, err)

	u.setValues("controller.port=9644,injection.failurePolicy=Fail")
	u.expect("APIService", missing, "port 9644", "no namespace in the cluster can be deleted")
	u.run(u.expect("injection", missing, "labeled pods are denied", "port 9644", "--set controller.port=10250").Command)
	u.setValues("injection.failurePolicy=Ignore")
	u.expect("injection", missing, "start without a sidecar", "port 10250", "controller.port", "controller.hostNetwork")
	u.fix("APIService", missing, "port 10250", "controller.apiService.enabled=false")
	return port
}

func misconfigure(u *user) {
	u.setValues("controller.apiService.enabled=true,clusterDomain=cluster.local,agent.maxSurge=1,agent.resourceQuota=false," +
		"clients.tls.enabled=false,injection.method=none")
	u.do(`kubectl label namespace shop fingerpost.dev/tls=permissive &&
		kubectl taint node n1 startup-taint.cluster-autoscaler.kubernetes.io/fingerpost-agent-not-ready:NoSchedule`)
	u.apply(`{apiVersion: v1, kind: Pod, metadata: {name: big, namespace: default},
  spec: {nodeName: n1, containers: [{name: app, image: app, resources: {requests: {cpu: 950m}}}]}}`)
	u.fix("DNS domain", missing, "corp.example", "the agents use cluster.local")
	u.fix("upgrades", note, "1 node (n1)", "preempt")
	u.fix("TLS between pods", missing, "no token")
	u.run(u.expect("startup taint", missing, "n1").Command)
	u.run(u.expect("priority class", missing, "no ResourceQuota").Command)
	u.do(`kubectl -n fingerpost patch "$(kubectl -n fingerpost get quota -o name)" --subresource=status \
		-p '{"status": {"hard": {"pods": "1G"}, "used": {"pods": "0"}}}'`)
	u.expect("priority class", good)
	u.run(u.expect("injection", note, "injection.method=auto").Command)
}

func pointWebhookAt(u *user, port string) {
	var patches []string
	for i := range strings.Fields(u.do("kubectl get mutatingwebhookconfiguration fingerpost-inject -o jsonpath={.webhooks[*].name}")) {
		patches = append(patches, fmt.Sprintf(`{"op": "replace", "path": "/webhooks/%d/clientConfig/service/port", "value": %s}`, i, port))
	}
	u.do(`kubectl -n fingerpost delete service fingerpost-controller &&
		kubectl -n fingerpost create service externalname fingerpost-controller --external-name localhost &&
		kubectl patch mutatingwebhookconfiguration fingerpost-inject --type=json -p '[` + strings.Join(patches, ",") + `]'`)
}

// openPort points the webhook and the APIService at the controller.
func openPort(u *user, port string) {
	pointWebhookAt(u, port)
	u.do(`kubectl patch apiservice v1alpha1.view.fingerpost.dev --type=merge -p '{"spec": {"service": {"port": ` + port + `}}}'`)
	u.expect("injection", good)
	u.expect("APIService", good, "is available")
}

func restrictNamespace(u *user) {
	const create = `kubectl -n shop run web --image=web --labels=fingerpost.dev/inject=envoy --dry-run=server \
		--overrides='{"spec": {"serviceAccountName": "default"}}' -o 'jsonpath={..initContainers[*].name}'`
	u.apply(`{apiVersion: v1, kind: LimitRange, metadata: {name: range, namespace: shop},
  spec: {limits: [{type: Container, min: {cpu: 150m, memory: 100Mi}}]}}`)
	u.run(u.expect("namespace shop", missing, "default Pod Security level").Command)
	u.run(u.expect("quotas of shop", missing, "at least 150m of cpu", "at least 100Mi of memory").Command)
	u.expect("namespace shop", missing, "have the label but no sidecar", "deployment/web")
	u.do("kubectl -n shop rollout restart deployment/web")
	u.expect("namespace shop", good, "xDS over TLS")
	if got := u.do(create); got != "fingerpost-envoy" {
		u.t.Errorf("a new pod has the init containers %q", got)
	}
}

// useOtherCharts checks that no command replaces a release with a different chart.
func useOtherCharts(u *user) {
	const values = "platform=kind,injection.method=none"
	dir := u.t.TempDir()
	u.do("helm package daemonset/chart --version 1.0.0 --app-version v1.0.0 --destination " + dir + "/charts")
	packaged := dir + "/charts/fingerpost-1.0.0.tgz"
	u.do("helm uninstall fingerpost -n fingerpost && helm install mesh " + packaged + " -n fingerpost --set " + values)
	if f := u.expect("injection", note, "injection.method=auto"); f.Command != "" {
		u.t.Errorf("for a packaged chart, check prints %s", f.Command)
	}
	u.flags = "--chart " + packaged
	u.fix("injection", note, "helm upgrade mesh")

	must(u.t, os.WriteFile(dir+"/Chart.yaml", []byte("{apiVersion: v2, name: parent, version: 0.0.0}"), 0o600))
	u.do("helm uninstall mesh -n fingerpost && helm install parent " + dir + " -n fingerpost --set fingerpost.platform=kind,fingerpost.injection.method=none")
	if f := u.expect("injection", note, "injection.method=auto"); f.Command != "" {
		u.t.Errorf("for a subchart, check prints %s", f.Command)
	}
}

// blockTLSPort checks that a policy is reported before any pod has mTLS.
func blockTLSPort(u *user) {
	u.do("kubectl create namespace bank && kubectl -n bank create serviceaccount default")
	u.apply(`
{apiVersion: v1, kind: Pod, metadata: {name: pay, namespace: bank}, spec: {containers: [{name: pay, image: pay}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: db, namespace: bank},
  spec: {containers: [{name: db, image: db, ports: [{containerPort: 5432}, {containerPort: 9187}]}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: sql, namespace: bank}, spec: {podSelector: {},
  ingress: [{ports: [{port: 5432}]}], egress: [{ports: [{port: 53}]}, {ports: [{port: 5432}]}]}}`)
	u.do("kubectl label namespace bank fingerpost.dev/inject=envoy")
	patch := u.expect("NetworkPolicy bank/sql", note,
		"egress and ingress rules", "from bank/pay to port 5432 of bank/db", "also opens port 9187").Command
	u.run(patch)
	if _, err := u.shell(patch); err == nil {
		u.t.Error("the patch applied to a policy that had changed")
	}
	u.expect("network policies", note, "bank/sql (port 9187)")
	u.do("kubectl -n bank delete networkpolicies,pods --all && kubectl label namespace bank fingerpost.dev/inject-")
}

// failUninstall leaves the release in the state uninstalling, as a refusal by an earlier release's hook does.
func failUninstall(u *user) {
	const hook = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: INVALID, annotations: {helm.sh/hook: pre-delete}}\n"
	chart := u.t.TempDir()
	u.do("cp -r daemonset/chart/. " + chart)
	must(u.t, os.WriteFile(filepath.Join(chart, "templates/hook.yaml"), []byte(hook), 0o600))
	u.do("helm upgrade fingerpost " + chart + " -n fingerpost --reuse-values && ! command helm uninstall fingerpost -n fingerpost")
	u.run(u.expect("Helm release", note, "uninstalling", "no deployed releases").Command)
	u.do("helm upgrade fingerpost daemonset/chart -n fingerpost --reuse-values")
}
