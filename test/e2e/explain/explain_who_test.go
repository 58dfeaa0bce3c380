//go:build integration

package explain_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The output of explain call depends on the calling pod. Only the agent on the pod's node knows its sidecar.
func TestExplainCallDependsOnTheCaller(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	pods := testbed.NewService("cart-pods", 2, "grpc", cart)
	pods[0].(*corev1.Service).Spec.ClusterIP = corev1.ClusterIPNone
	w.Objects = append(testbed.NewService("cart", 1, "grpc", cart), pods...)
	for id, node := range map[string]string{"agent-1-a": "n1", "agent-1-b": "n2", "away-1-a": "n2"} {
		p := w.Add(testbed.NewPod(id, testbed.NextAddr(), 50051))
		p.Spec.NodeName, p.Spec.Containers[0].Ports = node, nil
	}
	cmd := exec.Command(testbed.Program, s.AgentArgs("--source", w.Write().Source())...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE=prod", "POD_NAME=agent-1-a")
	a := s.StartAgentCommand(t, cmd).WaitReady()

	t.Run("pod of another node", func(t *testing.T) {
		out := a.Run("explain", "call", "-o", "wide", "--from", "prod/away-1-a", "--authority", "cart:80", "/shop.Cart/Say")
		for _, want := range []string{
			`unknown to this agent: the pod runs on node "n2", but this agent runs on "n1"; its sidecar is served by the agent in pod prod/agent-1-b`,
			"kubectl -n prod exec agent-1-b -- fingerpost explain call --from prod/away-1-a --authority cart:80 /shop.Cart/Say\n",
		} {
			if !strings.Contains(out, want) {
				t.Errorf("explain call does not say %q:\n%s", want, out)
			}
		}
	})
	t.Run("no calling pod", func(t *testing.T) {
		out := a.Run("explain", "call", "-o", "wide", "--authority", "cart.prod:80", "/shop.Cart/Say")
		if want := "calling /shop.Cart/Say: OK: the call is sent directly: no calling pod was specified; routed to 1 endpoint of port 80 of Service prod/cart\n"; !strings.HasPrefix(out, want) {
			t.Errorf("explain call says\n%s\nwant %s", out, want)
		}
	})
	t.Run("call that cannot arrive", func(t *testing.T) {
		port := cart.Spec.Containers[0].Ports[0].ContainerPort
		for args, want := range map[[2]string]string{
			{"cart-pods.prod:80", "/shop.Cart/Say"}:                    fmt.Sprintf("UNAVAILABLE: the call is sent directly: no calling pod was specified; Service prod/cart-pods is headless, so its name resolves to the pods, which listen on port %d", port),
			{fmt.Sprintf("cart-pods.prod:%d", port), "/shop.Cart/Say"}: "OK: ",
			{"carts.prod:80", "/shop.Cart/Say"}:                        "did you mean cart.prod:80?",
			{"carts.prod:7070", "/shop.Cart/Say"}:                      "did you mean cart.prod:80?",
			{"cart.prod:grpc", "/shop.Cart/Say"}:                       `"grpc" is not a port number; port grpc of Service prod/cart is 80`,
			{"cart.prod:80", "/shop.Cart"}:                             `UNIMPLEMENTED: the call is sent directly: no calling pod was specified; malformed path "/shop.Cart"`,
		} {
			if out := a.Run("explain", "call", "-o", "wide", "--authority", args[0], args[1]); !strings.Contains(out, want) {
				t.Errorf("explain call of %s says\n%s\nwant %s", args, out, want)
			}
		}
	})
	t.Run("Service of Kubernetes", func(t *testing.T) {
		for name, want := range map[string]string{
			"prod/cart":      "prod/cart is a Kubernetes Service that serves shop.Cart\n",
			"prod/shop.Cart": "shop.Cart is served in prod\n",
			"cart":           "cart is not served: no workload implements it; did you mean shop.Cart?\n",
		} {
			if out := a.Run("explain", "service", "-o", "wide", name); !strings.HasPrefix(out, want) {
				t.Errorf("explain service %s says\n%s\nwant %s", name, out, want)
			}
		}
	})
	t.Run("misspelt names", func(t *testing.T) {
		for want, args := range map[string][]string{
			"pod prod/cart-1-b not found; did you mean prod/cart-1-a?":                                          {"pod", "prod/cart-1-b"},
			"pod prd/cart-1-a not found; did you mean prod/cart-1-a?":                                           {"pod", "prd/cart-1-a"},
			"workload prod/crat not found among workloads with current or recent pods; did you mean prod/cart?": {"workload", "prod/crat"},
		} {
			testbed.CheckRefused(t, 1, want, nil, append([]string{"explain"}, append(args, "--admin-socket", a.AdminSocket)...)...)
		}
	})
	t.Run("gRPC program that dials a Service", func(t *testing.T) {
		conn := s.DialProxyless(t, "prod/program", "cart.prod:80")
		for service, want := range map[string]codes.Code{"shop.Cart": codes.OK, "shop.Nothing": codes.Unimplemented} {
			rig.Eventually(t, testbed.Timeout, func() error {
				if _, err := testbed.Call(t, conn, service); status.Code(err) != want {
					return fmt.Errorf("a call of %s gets %w", service, err)
				}
				line, e, err := explainCall(a, explainedFault{from: "prod/program", authority: "cart.prod:80", path: "/" + service + "/Say"})
				if err != nil || e.Code != CodeName(want) || !strings.HasPrefix(e.Cluster, "backend/prod/cart/80") {
					return fmt.Errorf("explain call says %s, cluster %s, %v", line, e.Cluster, err)
				}
				return nil
			})
		}
	})
}

// Agents do not keep the reason why a pod is not ready. The explain command reads it from the
// API server.
func TestReasonOfAPodThatIsNotReadyComesFromTheAPIServer(t *testing.T) {
	c := testbed.NewCluster(t)
	p := c.Create(testbed.NewPod("cart-1-a", "", 50051), "192.0.2.1")
	p = c.SetReady(t, p, false, "192.0.2.1")
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}}}
	if _, err := c.Client.CoreV1().Pods(c.NS).UpdateStatus(t.Context(), p, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	svc := testbed.NewService("cart", 1, "grpc")[0].(*corev1.Service)
	svc.Namespace, svc.Spec.ClusterIP = c.NS, ""
	if _, err := c.Client.CoreV1().Services(c.NS).Create(t.Context(), svc, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	a := testbed.NewNode(t).StartAgent(t, c.SourceArgs()...).WaitReady()
	for want, args := range map[string][]string{
		"receives no calls: is not ready: container app is in CrashLoopBackOff":            {"explain", "pod", "-o", "wide", c.NS + "/cart-1-a"},
		"(is not ready: container app is in CrashLoopBackOff)":                             {"explain", "workload", "-o", "wide", c.NS + "/cart"},
		"Service " + c.NS + "/cart has no endpoints: no pod matches the selector app=cart": {"explain", "call", "-o", "wide", "--authority", "cart." + c.NS + ":80", "/shop.Cart/Say"},
	} {
		if out := a.Run(args...); !strings.Contains(out, want) {
			t.Errorf("%v does not say %q:\n%s", args, want, out)
		}
	}
}
