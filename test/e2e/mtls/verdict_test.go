//go:build integration

package mtls_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// unlabeled is an edit for a pod without mTLS that has not opted out.
func unlabeled(p *corev1.Pod) { delete(p.Labels, mtls.Label) }

// waitSteps waits until "tls status --check" lists exactly the given steps, each as "ACTION KIND/NAME".
func waitSteps(n *testbed.TLSNode, flags []string, want ...string) (steps []mtls.Step) {
	n.T.Helper()
	args := append([]string{"tls", "status", "--check"}, flags...)
	rig.Eventually(n.T, testbed.Timeout, func() error {
		out, errs, code := testbed.RunCommand(n.T, append(args, "-o", "json")...)
		var verdict struct{ Steps []mtls.Step }
		err := json.Unmarshal([]byte(out), &verdict)
		steps = verdict.Steps
		var got []string
		for _, step := range steps {
			got = append(got, fmt.Sprint(step.Action, " ", step.Workload))
		}
		if err != nil || !slices.Equal(got, want) || code != min(len(want), 1) {
			return fmt.Errorf("got %q and exit code %d, want %q: %v\n%s%s", got, code, want, err, out, errs)
		}
		return nil
	})
	out, _, _ := testbed.RunCommand(n.T, args...)
	n.T.Log(out)
	return steps
}

// runAsPrinted runs a suggested kubectl command in a shell.
func runAsPrinted(n *testbed.TLSNode, command string) {
	n.T.Helper()
	shell := exec.Command("sh", "-c", `kubectl() { "$0" "$@"; }; `+command, harness.Tool(n.T, "kubectl"))
	shell.Env = []string{"KUBECONFIG=" + n.API.Kubeconfig, "HOME=" + n.T.TempDir()}
	if out, err := shell.CombinedOutput(); err != nil {
		n.T.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func TestCheckListsTheStepsToStrictMode(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	local := []string{"--admin-socket", n.AdminSocket, "-n", n.API.NS}
	injected := func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: wellknown.SidecarContainer})
	}
	oldWeb := n.NewPod("web-1-a", mtls.Disabled, unlabeled, injected)
	oldDB := n.NewPod("db-1-a", mtls.Disabled, unlabeled).SetReady()
	n.AddService("db", oldDB)
	n.NewPod("legacy-1-a", mtls.Disabled) // has opted out
	runAsPrinted(n, waitSteps(n, local, "enable ")[0].Command)

	t.Log("pods that predate the labels")
	waitSteps(n, local, "restart-client Deployment/web", "restart-server Deployment/db")
	waitOutput(n, "tls status", `web-1-a +disabled`, `web-1-a: the pod has a sidecar that predates .*; restart the pod`,
		`db-1-a: the pod has no sidecar yet.*; restart the pod: kubectl -n \S+ rollout restart deployment/db`)
	n.API.Terminate(t, oldWeb.Pod)
	n.API.Remove(t, oldDB.Pod)

	t.Log("a connection that predates mTLS")
	db := n.NewPod("db-2-a", "").StartSidecar().SetReady()
	serveEcho(t, db, 50051)
	web := n.NewPod("web-2-a", "")
	old, err := exchange(t, web, db.IP+":50051", 100)
	must(t, err)
	web.StartSidecar().WaitRedirected(db.IP + ":50051")
	_, err = old.Write([]byte("more"))
	must(t, err)
	waitSteps(n, local, "reconnect Deployment/web")
	const predates = `the connection predates mTLS.*restart the caller: kubectl -n \S+ rollout restart deployment/web`
	waitOutput(n, "tls status", `db-2-a: strict mode would reject \S+/web-2-a .*`+predates, `web-2-a: it reaches .*`+predates)
	waitOutput(n, "explain call /a.B/C --from "+web.ID+" --authority "+db.IP+":50051", `predates\s+mTLS`, `rollout restart deployment/web`)
	must(t, old.Close())
	n.NewPod("web-3-a", "").StartSidecar()
	n.API.Terminate(t, web.Pod)
	waitSteps(n, local)
	waitSteps(n, []string{"--admin-socket", n.AdminSocket, "-A"})
}

func TestCheckRemembersACronJob(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cluster := []string{"--kubeconfig", n.API.Kubeconfig, "--agents-namespace", serveAgentPod(n), "-n", n.API.NS}
	kubectl(n, "", "create", "cronjob", "report", "--image=report", "--schedule=0 0 * * *")
	cart := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	run := n.NewPod("report-29000000-a", mtls.Disabled, func(p *corev1.Pod) {
		p.Labels = nil
		p.OwnerReferences[0].APIVersion = "batch/v1"
		p.OwnerReferences[0].Kind = "Job"
	})
	conn := run.Dial(cart.IP + ":50051")
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a")
	must(t, conn.Close())
	n.API.Remove(t, run.Pod)
	waitSteps(n, cluster, "enable CronJob/report")

	t.Log("the server is replaced")
	startServer(n, "cart-2-a", mtls.Permissive, cartService)
	n.API.Remove(t, cart.Pod)
	rig.Eventually(t, testbed.Timeout, func() error {
		if out := n.Agent.Run("tls", "status"); strings.Contains(out, "cart-1-a") {
			return fmt.Errorf("the old server is listed:\n%s", out)
		}
		return nil
	})
	runAsPrinted(n, waitSteps(n, cluster, "enable CronJob/report")[0].Command)
	// This cluster has no admission policies, which would copy the labels to the template.
	labels := kubectl(n, "", "get", "cronjob/report", "-o", "jsonpath={.metadata.labels}")
	waitSteps(n, cluster, "enable CronJob/report")
	kubectl(n, "", "patch", "cronjob/report", "-p", `{"spec":{"jobTemplate":{"spec":{"template":{"metadata":{"labels":`+labels+`}}}}}}`)
	waitSteps(n, cluster)
}

// publish forwards a port of the node to a pod's port 50051, and hides the caller's address, as the portmap plugin can.
func publish(n *testbed.TLSNode, pod *testbed.TLSPod, port string) {
	for _, rule := range []string{
		"PREROUTING -p tcp -d " + n.Address + " --dport " + port + " -j DNAT --to-destination " + pod.IP + ":50051",
		"POSTROUTING -p tcp -d " + pod.IP + " --dport 50051 -m conntrack --ctstate DNAT -j SNAT --to-source " + n.Address,
	} {
		iptables := func(operation string) error {
			return exec.Command(harness.Program(n.T, "iptables"), strings.Fields("-w -t nat "+operation+" "+rule)...).Run()
		}
		must(n.T, iptables("-A"))
		n.T.Cleanup(func() { must(n.T, iptables("-D")) })
	}
}

func TestHostPortIsListedAndItsRejectionReported(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	local := []string{"--admin-socket", n.AdminSocket}
	// A pod without a controller, because no controller would replace it here.
	collector := n.NewPod("collector-1-a", "", func(p *corev1.Pod) {
		p.OwnerReferences = nil
		p.Spec.Containers[0].Ports[0].HostPort = 4317
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.PlaintextPorts, "9090")
	})
	app := n.NewPod("app-1-a", "")
	for _, p := range []*testbed.TLSPod{collector, app} {
		p.Pod = n.API.SetStatus(t, n.API.NS, p.Pod.Name, func(s *corev1.PodStatus) { s.HostIP = n.Address })
		p.StartSidecar()
	}
	collector.Serve(cartService)
	publish(n, collector, "4317")
	hostPort := n.Address + ":4317"
	waitSteps(n, local, "open-port Pod/collector-1-a")

	testbed.WaitAnsweredBy(t, app.Dial(hostPort), cartService, "collector-1-a")
	waitOutput(n, "tls status", `would reject `+n.Address+` .*host port 4317.*dialed by `+app.ID, `app-1-a: .*host port of pod `+collector.ID)
	explain := "explain call -o wide /shop.v1.Cart/Say --from " + app.ID + " --authority " + hostPort
	waitOutput(n, explain, `OK: .*is a host port of pod `+collector.ID)

	n.LabelNamespace(mtls.Strict)
	waitOutput(n, explain, `UNAVAILABLE: .*is a host port of pod .*rejects plaintext on port 50051`)
	waitRefused(t, app.Dial(hostPort), cartService)
	waitOutput(n, "top", `failure\[plaintext-rejected\]: .*app-1-a.*to port 50051 .*host port 4317.*"9090,50051"`)
	waitEvent(n, collector, diagnosis.PlaintextRejected.Event, "host port 4317")

	runAsPrinted(n, waitSteps(n, local, "open-port Pod/collector-1-a")[0].Command)
	waitSteps(n, local)
	testbed.WaitAnsweredBy(t, app.Dial(hostPort), cartService, "collector-1-a")
	checkNoneRejected(n)
}

func checkNoneRejected(n *testbed.TLSNode) {
	n.T.Helper()
	if out := n.Agent.Run("status"); strings.Contains(out, diagnosis.PlaintextRejected.Code) {
		n.T.Errorf("status reports a rejected caller:\n%s", out)
	}
}

func TestOnlyCallersThatKeepFailingAreReported(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := startServer(n, "cart-1-a", mtls.Strict, cartService)
	address := cart.IP + ":50051"
	web := n.NewPod("web-1-a", mtls.Disabled, unlabeled)
	proxyless := n.NewPod("lean-1-a", mtls.Disabled, unlabeled, func(p *corev1.Pod) { p.Labels[wellknown.InjectLabel] = "grpc" })
	outside := n.NewPod("outside-1-a", mtls.Disabled, func(p *corev1.Pod) { p.Spec.HostNetwork = true })
	stray := n.NewPod("stray-1-a", mtls.Disabled)

	if _, err := exchange(t, stray, address, 1); err == nil {
		t.Fatal("strict mode accepts plaintext")
	}
	testbed.WaitAnsweredBy(t, testbed.Dial(t, "passthrough:///"+address), cartService, "cart-1-a") // as the kubelet
	for _, p := range []*testbed.TLSPod{web, proxyless, outside} {
		p.Dial(address).Connect()
	}
	waitOutput(n, "top",
		`from Deployment/web to port 50051 of Deployment/cart: the caller has no sidecar .*label deployment/web`,
		`from Deployment/lean to .*proxyless.*patch deployment/cart`,
		`from `+outside.IP+` to .*node n1.*patch deployment/cart`)
	waitEvent(n, web, diagnosis.PlaintextRejected.Event, "Deployment/cart")
	if _, metrics, err := n.Agent.Get("/metrics"); err != nil || !strings.Contains(metrics, "fingerpost_strict_rejected_callers 3\n") {
		t.Errorf("the metric does not count three callers: %v\n%s", err, n.Agent.Run("status"))
	}

	t.Log("a caller's problem ends with its pod")
	n.API.Terminate(t, web.Pod)
	rig.Eventually(t, testbed.Timeout, func() error {
		if out := n.Agent.Run("status"); strings.Contains(out, "Deployment/web") || !strings.Contains(out, "Deployment/lean") {
			return fmt.Errorf("status prints:\n%s", out)
		}
		return nil
	})
}
