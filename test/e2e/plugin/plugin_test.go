//go:build integration

package plugin_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// plugin runs kubectl fingerpost against a two-node cluster: a real API server, a kubelet for exec on each node, and a
// real agent behind each agent pod.
type plugin struct {
	*testbed.Cluster
	agentsNamespace string
	nodes           []string
	agents          map[string]*testbed.Agent // by node
	// broken is a node on which the command in the agent's container fails.
	broken string
}

func newPlugin(t *testing.T, agentsNamespace string) *plugin {
	t.Helper()
	c := testbed.NewCluster(t)
	p := &plugin{Cluster: c, agentsNamespace: agentsNamespace, agents: map[string]*testbed.Agent{}}
	web, _ := c.Serve("web-1-a", []string{"shop.v1.Web"})
	c.Serve("cart-1-a", []string{"shop.v1.Cart"})
	for i := range 2 {
		node := fmt.Sprintf("%s-n%d", c.NS, i)
		p.nodes = append(p.nodes, node)
		s := testbed.NewNode(t)
		p.agents[node] = s.StartAgent(t, append(c.SourceArgs(), "--node-name", node, "--collect-scope", "cluster")...)
		pod := c.CreatePod(t, podtest.NewAgent(p.agentsNamespace, "agent-"+node, node))
		t.Cleanup(func() { c.Remove(t, pod) })
		c.SetReady(t, pod, true, "127.0.0.1")
		c.ServeExec(t, node, func(name string, args []string) *exec.Cmd {
			if name != p.agentsNamespace+"/agent-"+node || args[0] != "/fingerpost" {
				return nil
			}
			if p.broken == node {
				args[1] = "no-such-command"
			}
			cmd := exec.Command(testbed.Program, args[1:]...)
			cmd.Env = append(os.Environ(), "FINGERPOST_ADMIN_SOCKET="+s.AdminSocket)
			return cmd
		})
	}
	for _, a := range p.agents {
		a.WaitReady()
	}
	conn := testbed.ConnectADS(t, p.agents[p.nodes[1]].ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: c.NS + "/" + web.Name}})
	conn.MustSubscribe(xds.Cluster)
	conn.WaitCluster(c.NS + "/shop.v1.Web")
	rig.Eventually(t, testbed.Timeout, func() error {
		if out, _, _ := p.run("services"); !strings.Contains(out, "shop.v1.Cart") {
			return errors.New(out)
		}
		return nil
	})
	return p
}

// run runs kubectl fingerpost with the cluster's kubeconfig, whose context has the namespace of the pods.
func (p *plugin) run(args ...string) (stdout, stderr string, code int) {
	p.T.Helper()
	return p.runWith(p.kubeconfig("admin"), args...)
}

func (p *plugin) runWith(kubeconfig string, args ...string) (stdout, stderr string, code int) {
	p.T.Helper()
	link := filepath.Join(filepath.Dir(kubeconfig), "kubectl-fingerpost")
	if err := os.Symlink(testbed.Program, link); err != nil && !errors.Is(err, os.ErrExist) {
		p.T.Fatal(err)
	}
	cmd := exec.CommandContext(testbed.WithTimeout(p.T), link, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+kubeconfig, "FINGERPOST_AGENTS_NAMESPACE="+p.agentsNamespace)
	return fixture.Run(p.T, cmd)
}

// kubeconfig returns a kubeconfig for a user, with the pods' namespace as its default.
func (p *plugin) kubeconfig(user string) string {
	p.T.Helper()
	config, err := clientcmd.LoadFromFile(p.Kubeconfig)
	if err != nil {
		p.T.Fatal(err)
	}
	for _, c := range config.Contexts {
		c.Namespace = p.NS
	}
	if user != "admin" {
		for _, auth := range config.AuthInfos {
			auth.Impersonate = user
		}
	}
	path := filepath.Join(p.T.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		p.T.Fatal(err)
	}
	return path
}

func TestPlugin(t *testing.T) {
	t.Parallel()
	p := newPlugin(t, harness.SharedAPIServer(t).Namespace(t))
	t.Run("queries the cluster through exec", p.testLists)
	t.Run("shows the Kubernetes status of nodes", p.testNodes)
	t.Run("explains", p.testExplains)
	t.Run("shows calls", p.testCalls)
	t.Run("finds workloads without a Ready pod", p.testUnready)
	t.Run("is found by kubectl", p.testKubectl)
	t.Run("explains missing RBAC permissions", p.testPermissions)
	t.Run("queries the cluster without the plugin name", p.testWithoutAgent)
	t.Run("reports an agent that does not respond", func(t *testing.T) {
		p.broken = p.nodes[0]
		const why = " did not respond: unknown command"
		p.check(t, 0, []string{"the agent on node " + p.nodes[0] + why, p.nodes[1] + " "}, "status", "-o", "wide")
		p.check(t, 1, []string{"1 agent did not respond", "! agent-unreachable ", p.nodes[0]}, "status", "--check")
		ui := testbed.StartUI(t, []string{"FINGERPOST_AGENTS_NAMESPACE=" + p.agentsNamespace}, "--kubeconfig", p.kubeconfig("admin"))
		var shown struct{ Notes []string }
		if err := ui.Get(t, "calls", &shown); err != nil || len(shown.Notes) != 2 || !strings.Contains(shown.Notes[0], p.nodes[0]+why) {
			t.Errorf("the page says %q, %v", shown.Notes, err)
		}
	})
}

// check runs kubectl fingerpost, and returns its standard output.
func (p *plugin) check(t *testing.T, code int, wants []string, args ...string) string {
	t.Helper()
	out, errs, got := p.run(args...)
	if got != code {
		t.Errorf("%v: exit %d, want %d\n%s%s", args, got, code, out, errs)
	}
	for _, want := range wants {
		if !strings.Contains(out+errs, want) {
			t.Errorf("%v does not say %q:\n%s%s", args, want, out, errs)
		}
	}
	return out
}

func (p *plugin) testLists(t *testing.T) {
	// The namespace comes from the context, so there is no NAMESPACE column.
	if out := p.check(t, 0, []string{"shop.v1.Web", "shop.v1.Cart"}, "services"); strings.Contains(out, "NAMESPACE") {
		t.Errorf("services shows the namespace:\n%s", out)
	}
	p.check(t, 0, []string{"NAMESPACE", p.NS}, "services", "-A")
	p.check(t, 0, []string{"no resources found in namespace kube-public"}, "services", "-n", "kube-public")
	p.check(t, 1, []string{"namespace default1 not found; did you mean default?"}, "services", "-n", "default1")
	p.check(t, 1, []string{"pod " + p.NS + "/nobody-at-all not found"}, "explain", "call", "--from", "nobody-at-all", "a.B/C")
	if out := p.check(t, 0, []string{"shop.v1.Cart"}, "services", "cart"); strings.Contains(out, "shop.v1.Web") {
		t.Errorf("services cart shows more:\n%s", out)
	}
	p.check(t, 1, []string{"gRPC service crat not found in namespace " + p.NS + "; did you mean Cart?"}, "services", "crat")
	p.check(t, 0, []string{"cart-1"}, "diagnostics", "owners", p.NS+"/cart", "-n", "default")
	if out := p.check(t, 0, nil, "__complete", "services", ""); !strings.HasPrefix(out, "shop.v1.Cart\nshop.v1.Web\n") {
		t.Errorf("services completes to\n%s", out)
	}

	// The client is not a sidecar.
	p.check(t, 0, []string{"no calls reported in namespace " + p.NS + "; see the notes below", p.NS + "/web-1-a does not report calls: "}, "top", "--watch=false")
	p.check(t, 1, []string{"pod, workload or service crat not found in namespace " + p.NS + "; did you mean cart?"}, "tap", "crat")

	// Clients and agents of all nodes are listed.
	p.check(t, 0, []string{"web-1-a", p.nodes[1]}, "proxies")
	p.check(t, 0, []string{"web-1-a"}, "proxies", "deploy/web")
	p.check(t, 1, []string{"client deploy/wbe not found in namespace " + p.NS}, "proxies", "deploy/wbe")
	p.check(t, 0, []string{"Deployment/cart"}, "diagnostics", "owners", "-o", "wide", "deployment.apps/cart")
	p.check(t, 0, []string{p.nodes[0], p.nodes[1], "READY"}, "status", "-o", "wide")
	p.check(t, 0, []string{"node ", "ready "}, "status", "-o", "wide", p.nodes[1])
	p.check(t, 0, nil, "wait", "shop.v1.Cart", "--timeout", "10s")
}

func (p *plugin) testUnready(t *testing.T) {
	p.SetReady(t, p.Create(testbed.NewPod("slow-1-a", "", 1), ""), false, testbed.NextAddr())
	conn := testbed.ConnectADS(t, p.agents[p.nodes[1]].ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: p.NS + "/slow-1-a"}})
	conn.MustSubscribe(xds.Cluster)
	conn.WaitCluster(p.NS + "/shop.v1.Web")
	for _, args := range []string{"proxies deploy/slow", "explain call -o wide --from deploy/slow shop.v1.Cart/Get"} {
		rig.Eventually(t, testbed.Timeout, func() error {
			if out, errs, _ := p.run(strings.Fields(args)...); !strings.Contains(out, "slow-1-a") {
				return fmt.Errorf("%s: %s%s", args, out, errs)
			}
			return nil
		})
	}
	p.check(t, 1, []string{"revision deploy/slow not found"}, "diagnostics", "owners", "deploy/slow")
}

// testNodes runs without agents that observe others.
func (p *plugin) testNodes(t *testing.T) {
	ready, notReady := p.nodes[0], p.nodes[1]
	for node, status := range map[string]corev1.ConditionStatus{ready: corev1.ConditionTrue, notReady: corev1.ConditionUnknown} {
		n, err := p.Client.CoreV1().Nodes().Get(t.Context(), node, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, LastTransitionTime: metav1.NewTime(time.Now().Add(-time.Hour))}}
		if _, err := p.Client.CoreV1().Nodes().UpdateStatus(t.Context(), n, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	lines := strings.Split(p.check(t, 0, nil, "nodes", ready, notReady), "\n")
	if len(lines) != 4 || !strings.HasPrefix(lines[0], "NODE") {
		t.Fatalf("nodes says\n%s", strings.Join(lines, "\n"))
	}
	for i, want := range []string{ready + " Ready 60m unknown 0 routed", notReady + " NotReady 60m unknown 0 not routed"} {
		if got := strings.Join(strings.Fields(lines[i+1]), " "); !strings.HasPrefix(got, want) {
			t.Errorf("nodes says %q, want %q", got, want)
		}
	}
	p.check(t, 0, []string{"NotReady since ", "(1h0m", "the node is NotReady, and no agent receives its heartbeats"}, "nodes", notReady)
	p.check(t, 1, []string{"node nowhere not found"}, "nodes", "nowhere")
	if out := p.check(t, 0, nil, "__complete", "nodes", ready); !strings.HasPrefix(out, ready+"\n") {
		t.Errorf("nodes completes to\n%s", out)
	}
}

// testCalls taps a sidecar on one node, and queries the calls of all nodes.
func (p *plugin) testCalls(t *testing.T) {
	caller := testbed.NewPod("caller-1-a", "", 1)
	caller.Spec.NodeName, caller.Spec.Containers[0].Ports = p.nodes[0], nil
	p.Create(caller, testbed.NextAddr())
	envoy := p.agents[p.nodes[0]].StartSidecar(t, "delta", p.NS+"/caller-1-a")
	kubeconfig := p.kubeconfig("admin")
	link := filepath.Join(filepath.Dir(kubeconfig), "kubectl-fingerpost")
	if err := os.Symlink(testbed.Program, link); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(testbed.WithTimeout(t), link, "tap", "deploy/web")
	cmd.Env = append(os.Environ(), "KUBECONFIG="+kubeconfig, "FINGERPOST_AGENTS_NAMESPACE="+p.agentsNamespace)
	var out, errs testbed.Output
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, envoy.Conn, "shop.v1.Web"); err != nil {
			return err
		}
		if !strings.Contains(out.String(), "caller-1-a → web-1-a  shop.v1.Web/Say  OK") {
			return fmt.Errorf("no call is shown: %s%s", out.String(), errs.String())
		}
		return nil
	})
	if err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
		t.Errorf("tap ends with %v, %s", err, errs.String())
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if out, errs, _ := p.run("top"); !strings.Contains(out, "Deployment/web ") {
			return errors.New(out + errs)
		}
		return nil
	})
	p.check(t, 0, []string{"Deployment/caller", "Deployment/web", "shop.v1.Web/Say"}, "calls", "web")
	p.check(t, 1, []string{"no calls reported for cart", "has no connected sidecar, so outbound calls are not reported; to add one: kubectl -n " + p.NS}, "calls", "cart")
	p.check(t, 0, []string{" to this workload in the last minute, ", "; reported by sidecars on all nodes"}, "explain", "workload", "-o", "wide", "web")
	p.check(t, 0, []string{" to pods of web-1 in the last minute, ", "; reported by sidecars on all nodes"}, "explain", "pod", "-o", "wide", "web-1-a")
}

func (p *plugin) testExplains(t *testing.T) {
	p.check(t, 0, []string{"calling /shop.v1.Cart/Get"}, "explain", "call", "-o", "wide", "--from", "web-1-a", "shop.v1.Cart/Get")
	p.check(t, 0, []string{p.NS + "/web-1-a calling /shop.v1.Cart/Get"}, "explain", "call", "-o", "wide", "--from", "deploy/web", "shop.v1.Cart/Get")
	p.check(t, 0, []string{"resolving names in namespace " + p.NS}, "explain", "call", "-o", "wide", "--authority", "cart:80", "shop.v1.Cart/Get")
	p.check(t, 0, []string{"serves shop.v1.Cart"}, "explain", "pod", "-o", "wide", "cart-1-a")
	if out := p.check(t, 0, nil, "__complete", "explain", "pod", "cart"); !strings.HasPrefix(out, "cart-1-a\n") {
		t.Errorf("explain pod cart completes to\n%s", out)
	}
	p.check(t, 1, []string{"pod " + p.NS + "/cart-1-b not found; did you mean " + p.NS + "/cart-1-a?"}, "explain", "pod", "cart-1-b")
	p.check(t, 0, []string{"did you mean shop.v1.Cart?"}, "explain", "service", "-o", "wide", "shop.v1.Crat")
}

func (p *plugin) testKubectl(t *testing.T) {
	kubectl, dir := harness.Tool(t, "kubectl"), t.TempDir()
	for _, name := range []string{"kubectl-fingerpost", "kubectl_complete-fingerpost"} {
		if err := os.Symlink(testbed.Program, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for want, args := range map[string][]string{
		"SERVICE       ENDPOINTS  REVISIONS\nshop.v1.Cart  1          cart-1\n": {"fingerpost", "services", "cart"},
		"shop.v1.Cart\n:4\n": {"__complete", "fingerpost", "services", "shop.v1.C"},
	} {
		cmd := exec.CommandContext(testbed.WithTimeout(t), kubectl, args...)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+p.kubeconfig("admin"), "PATH="+dir, "FINGERPOST_AGENTS_NAMESPACE="+p.agentsNamespace)
		if out, errs, code := fixture.Run(t, cmd); code != 0 || out != want {
			t.Errorf("kubectl %v: exit %d, %q, %q; want %q", args, code, out, errs, want)
		}
	}
}

func (p *plugin) testPermissions(t *testing.T) {
	role := &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Name: "reader", Namespace: p.NS}, Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get", "list"}}}}
	if _, err := p.Client.RbacV1().Roles(p.NS).Create(t.Context(), role, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const want = "ask an administrator"
	if out, errs, code := p.runWith(p.kubeconfig("developer"), "services"); code != 1 || out != "" || !strings.Contains(errs, want) || strings.Count(errs, "\n") != 1 {
		t.Errorf("exit %d, %q, %q", code, out, errs)
	}
	p.check(t, 1, []string{want}, "services", "--as", "developer")
}

func (p *plugin) testWithoutAgent(t *testing.T) {
	kubeconfig := p.kubeconfig("admin")
	fingerpost := func(env string, args ...string) (string, string, int) {
		cmd := exec.CommandContext(testbed.WithTimeout(t), testbed.Program, args...)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+kubeconfig, env)
		return fixture.Run(t, cmd)
	}
	// The agents are found by their label.
	if out, errs, code := fingerpost("", "services"); code != 0 || !strings.Contains(out, "shop.v1.Cart") {
		t.Errorf("exit %d, %q, %q", code, out, errs)
	}
	if _, errs, code := fingerpost("", "services", "--context", "admn"); code != 2 || !strings.Contains(errs, `the kubeconfig has no context "admn"`) {
		t.Errorf("--context: exit %d, %q", code, errs)
	}
	// An agent's probes never query the cluster.
	if _, errs, code := fingerpost("KUBERNETES_SERVICE_HOST=127.0.0.1", "status"); code != 1 || !strings.Contains(errs, "no agent at ") {
		t.Errorf("in a pod: exit %d, %s", code, errs)
	}
}
