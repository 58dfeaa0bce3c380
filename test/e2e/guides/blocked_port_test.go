//go:build integration

package guides_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

var kubeRouter = flag.String("kube-router", "", "absolute `path` of the binary of tools/pins/kube-router, which then enforces policies")

func TestBlockedPortIsDiagnosedAndPatched(t *testing.T) {
	const adminPort = 9000
	n := newNode(t, "network-policies")
	n.text = strings.ReplaceAll(n.text, ", {port: 15008}", "")
	n.apply(n.manifests("NetworkPolicy")...)
	cart := n.pod("cart-1-a", mtls.Permissive, app("cart")).StartSidecar().Serve(cartService)
	admin := fmt.Sprint(cart.IP, ":", adminPort)
	testbed.ServeInNetwork(t, cart.Network, "admin", admin, cartService)
	address := n.setService("cart", grpcPort, app("cart"))
	n.setService("admin", corev1.ServicePort{Name: "admin", Port: adminPort}, app("cart"))
	web := n.pod("web-1-a", mtls.Strict, app("web")).StartSidecar()
	legacy := n.pod("legacy-1-a", mtls.Disabled, app("web"))
	permissive := n.pod("shop-1-a", mtls.Permissive, app("web"))
	enforce := n.startEnforcer()
	n.waitCode(legacy, cart.IP+":50051", codes.OK)
	n.waitDiagnosis(web, address, "are dropped", "NetworkPolicies")
	permissive.StartSidecar()
	n.waitDiagnosis(permissive, address, "are dropped", "NetworkPolicies")

	t.Log("check prints a patch for each direction")
	absent := filepath.Join(t.TempDir(), "absent.sock")
	out, _, _ := testbed.RunCommand(t, "check", "-o", "json", "--kubeconfig", n.api.Kubeconfig,
		"--ads-socket", absent, "--admin-socket", absent)
	var report preflight.Report
	must(t, json.Unmarshal([]byte(out), &report))
	var patched []string
	for _, f := range report.Findings {
		if name, ok := strings.CutPrefix(f.About, "NetworkPolicy "+n.API.NS+"/"); ok {
			if f.State != preflight.Missing || !strings.Contains(f.Means, fmt.Sprint("also opens port ", adminPort)) {
				t.Errorf("unexpected finding %+v", f)
			}
			n.run(f.Command, "")
			patched = append(patched, name)
		}
	}
	if got, want := strings.Join(patched, " "), "cart-from-web web-to-cart"; got != want {
		t.Fatalf("patched %q, want %q", got, want)
	}
	enforce()
	n.waitCode(web, address, codes.OK)
	n.waitCode(web, admin, codes.OK)

	t.Log("a stopped sidecar is not blamed on a policy")
	cart.Sidecar.Stop()
	n.waitDiagnosis(web, address, "are refused", "fingerpost-envoy container is running")
}

// waitDiagnosis makes calls until explain and tls status both report what happens at cart's mTLS port, and the fix.
func (n *node) waitDiagnosis(from *testbed.TLSPod, address, how, fix string) {
	n.t.Helper()
	for _, command := range []string{"tls status", "explain call -o wide /" + cartService + "/Say --authority cart:50051 --from " + from.ID} {
		rig.Eventually(n.t, testbed.Timeout, func() error {
			ctx, cancel := context.WithTimeout(n.t.Context(), testbed.Timeout/10)
			defer cancel()
			if _, err := demo.Say(ctx, from.Dial(address), cartService); err == nil {
				return fmt.Errorf("a call of %s succeeded", from.ID)
			}
			out, stderr, _ := testbed.RunCommand(n.t, append(strings.Fields(command), "--admin-socket", n.AdminSocket)...)
			for _, want := range []string{"port 15008 of pod " + n.API.NS + "/cart-1-a", how, fix} {
				if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
					return fmt.Errorf("%s does not report %q:\n%s%s", command, want, out, stderr)
				}
			}
			return nil
		})
	}
}

// startEnforcer enforces the API server's policies for the existing pods. Call the result after a policy has changed.
func (n *node) startEnforcer() (update func()) {
	t := n.t
	testbed.RequireOwnNetwork(t)
	t.Cleanup(func() { n.filter(nil) })
	if *kubeRouter != "" {
		n.startKubeRouter()
		return func() {}
	}
	update = func() {
		list, err := n.API.Client.NetworkingV1().NetworkPolicies(n.API.NS).List(t.Context(), metav1.ListOptions{})
		must(t, err)
		n.enforce(list.Items, "", drop)
	}
	update()
	return update
}

func (n *node) startKubeRouter() {
	t := n.t
	// It finds its pods by the node's address.
	host, err := n.API.Client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "enforcer-"},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: n.Address}}},
	}, metav1.CreateOptions{})
	must(t, err)
	for _, p := range n.pods {
		n.api.SetStatus(t, n.API.NS, p.Pod.Name, func(s *corev1.PodStatus) { s.HostIP = n.Address })
	}
	n.Network.StartDaemon(t, "kube-router", t.TempDir(), *kubeRouter, n.api.Kubeconfig, host.Name)
	rig.Eventually(t, testbed.Timeout, func() error {
		rules, err := exec.Command(harness.Program(t, "iptables-save"), "-t", "filter").Output()
		if !strings.Contains(string(rules), "KUBE-POD-FW") {
			return fmt.Errorf("kube-router has no rules for pods: %v\n%s", err, rules)
		}
		return nil
	})
}
