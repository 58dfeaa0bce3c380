//go:build integration

package diagnosis_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The user dev may only list the pods of namespace shop, so the CLI queries the controller's read-only API.
func TestTenantSeesItsOwnHeadlessServiceAndNothingOfOthers(t *testing.T) {
	cluster, controller := startReadOnlyAPI(t)
	n := testbed.NewRedirectNode(t)
	n.Network = harness.ThisNetwork(t) // where the controller runs
	n.Network.Claim(t, "169.254.1.1")  // the gateway of the pods
	servers := map[*testbed.Caller]string{
		n.NewCallerIn("shop", "web-1-a", "10.98.0.2"):     serveHeadless(n, "shop", "cart", "10.98.1.2"),
		n.NewCallerIn("vault", "keeper-1-a", "10.98.0.3"): serveHeadless(n, "vault", "ledger", "10.98.1.3"),
	}
	agent := startAgentOf(n, cluster, controller)
	for caller, server := range servers {
		caller.StartSidecar()
		callInBackground(t, caller.Dial(server, ""))
	}

	secrets := []string{"vault", "keeper", "ledger", "10.98.0.3", "10.98.1.3"}
	headless := row{kind: diagnosis.HeadlessService}
	waitNamed := func(s *scene, v *view) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			seen := v.look(t, &s.target, headless.kind)
			return seen.annotate(v, fmt.Sprint(s.flags), headless.checkNamed(s, v, seen))
		})
	}
	waitNamed(&scene{target: localTarget(agent.Node, ""), says: []string{"shop/cart", "vault/ledger"}}, top)

	tenant := &scene{says: []string{"headless Service shop/cart"}, omits: secrets}
	tenant.flags = []string{"--kubeconfig", cluster.Kubeconfig, "--as", "dev", "-n", "shop"}
	tenant.explained = "pod web-1-a"
	tenant.startMap(t)
	for _, v := range []*view{top, proxies, explain, callMap} {
		waitNamed(tenant, v)
	}
	for _, command := range []string{"proxies -o json", "explain pod web-1-a -o json", "explain workload web -o json"} {
		output, failed := tenant.run(t, command)
		if failed || !strings.Contains(output, headless.kind.Code) {
			t.Errorf("%s does not name the problem:\n%s", command, output)
		}
		for _, secret := range secrets {
			if strings.Contains(output, secret) {
				t.Errorf("%s shows %q:\n%s", command, secret, output)
			}
		}
	}
}

// serveHeadless adds a headless Service with one pod, and returns the pod's address.
func serveHeadless(n *testbed.RedirectNode, namespace, name, ip string) string {
	pod := n.ServeAt(name+"-1-a", ip, cartService)
	pod.Namespace = namespace
	objects := testbed.NewService(name, 0, "grpc", pod)
	service, slice := objects[0].(*corev1.Service), objects[1].(*discoveryv1.EndpointSlice)
	service.Namespace = namespace
	service.Spec.ClusterIP = corev1.ClusterIPNone
	slice.Namespace = namespace
	n.Objects = append(n.Objects, objects...)
	return testbed.AddressOf(pod)
}

// startReadOnlyAPI starts an API server with a controller behind it, and grants the user dev access to namespace shop.
func startReadOnlyAPI(t *testing.T) (*controllertest.Cluster, *controllertest.Controller) {
	const proxyName = "front-proxy-client"
	proxy := harness.NewAuthority(t)
	certificate, key := harness.WriteKeyPair(t, proxy.IssueUser(t, proxyName))
	ca := filepath.Join(t.TempDir(), "ca.crt")
	must(t, os.WriteFile(ca, proxy.PEM, 0o600))
	api := harness.StartAPIServerWith(t, "--enable-aggregator-routing=false",
		"--requestheader-client-ca-file="+ca, "--requestheader-allowed-names="+proxyName,
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group",
		"--proxy-client-cert-file="+certificate, "--proxy-client-key-file="+key)
	cluster := controllertest.NewCluster(t, api)
	cluster.Install("../../../daemonset/chart", "", "controller", "view")
	controller, _ := cluster.StartControllerAs(cluster.ControllerConfig())
	cluster.WaitReady(controller)
	_, port, err := net.SplitHostPort(controller.Address())
	must(t, err)
	runShell(t, api, fmt.Sprintf(`set -e
		kubectl create namespace shop
		kubectl -n shop create role pods --verb=get,list --resource=pods
		kubectl -n shop create rolebinding pods --role=pods --user=dev
		kubectl -n %[1]s create serviceaccount %[2]s
		kubectl -n %[1]s delete service %[3]s
		kubectl -n %[1]s create service externalname %[3]s --external-name localhost
		api=apiservice/v1alpha1.view.fingerpost.dev
		kubectl patch $api --type=merge -p '{"spec": {"service": {"port": %[4]s}}}'
		kubectl wait $api --for=condition=Available`,
		cluster.Namespace, controllertest.AgentAccount, protocol.ControllerName, port))
	return cluster, controller
}

// startAgentOf starts a redirecting agent with a file source, which the controller can query.
func startAgentOf(n *testbed.RedirectNode, c *controllertest.Cluster, to *controllertest.Controller) *testbed.Agent {
	t, address := n.T, testbed.NextAddr()
	pod := c.CreatePod(t, podtest.NewAgent(c.Namespace, "fingerpost-a", "n1",
		podtest.OwnedBy("DaemonSet", "fingerpost", "uid-1"), podtest.HostNetwork, podtest.Account(controllertest.AgentAccount)))
	c.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) {
		s.HostIP = address
		s.HostIPs = []corev1.HostIP{{IP: address}}
		s.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	})
	cmd := exec.Command(testbed.Program, n.AgentArgs("--source", n.Write().Source(),
		"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir,
		"--client-address", fmt.Sprint(address, ":", protocol.AgentPort),
		"--controller-address", to.Address(), "--controller-dir", c.AgentDir(c.Token(pod)))...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE="+c.Namespace)
	agent := n.StartAgentCommand(t, cmd).WaitReady()
	n.WaitRedirecting(agent)
	agent.WaitPart("tls-clients", "on")
	return agent
}
