//go:build integration

package neighbors_test

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitFor waits until a text matches a pattern.
func waitFor(t *testing.T, pattern string, text func() string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := text(); !regexp.MustCompile(pattern).MatchString(got) {
			return fmt.Errorf("want %s, got %.2000s", pattern, got)
		}
		return nil
	})
}

func TestRefusalsNameTheBudgetAndEndWhenThereIsRoom(t *testing.T) {
	n := startNode(t, chartMemory)
	ns := newNamespace(t, n)
	ns.service("api", 1)
	for _, name := range []string{"a", "b"} { // each takes more than half of the budget
		ns.create(gateway.HTTPRoute, name, route("api", rule(3, setHeaders(strings.Repeat("v", 4000)))))
	}
	for i := range 16 {
		ns.create(authz.Kind, fmt.Sprintf("p%02d", i), largePolicy())
	}
	names := repeat(600, func(i int) string { return fmt.Sprint("a.S", i) })
	ns.remotePod("exporter", object{"annotations": object{
		annotations.Services: "80=" + strings.Join(names, ","), annotations.Export: "*",
	}}, object{})
	ns.remotePod("long", object{"annotations": object{annotations.Upstreams: strings.Repeat("a", 40_000)}}, object{})

	status := func() string {
		r, err := ns.client(gateway.HTTPRoute).Get(t.Context(), "b", metav1.GetOptions{})
		must(t, err)
		return fmt.Sprint(r.Object["status"])
	}
	policies := func() string { return n.Agent.Part("authorization") + n.Agent.Run("status", "-o", "json") }
	waitFor(t, `budget of 64 MiB for the routes of one Service.*--budget-factor.*reason:BudgetExceeded status:False`, status)
	waitFor(t, `p14 is invalid and allows no calls: .*budget of 16 MiB for stored authorizationpolicies`, policies)
	waitFor(t, `HTTPRoute \S+/b is ignored`, func() string { return n.Agent.Run("explain", "service", ns.NS+"/api", "-o", "wide") })
	for pod, want := range map[string]string{"exporter": "budget of 80 MiB for gRPC services", "long": "can have 32 KiB"} {
		waitFor(t, want, func() string {
			events, err := ns.Client.CoreV1().Events(ns.NS).List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=" + pod})
			must(t, err)
			return fmt.Sprint(events.Items)
		})
	}

	waitFor(t, `limit-exceeded.*HTTPRoute/b: ignored`, func() string {
		out, _, _ := testbed.RunCommand(t, "status", "--admin-socket", n.Agent.AdminSocket)
		return strings.Join(strings.Fields(out), " ")
	})
	waitFor(t, `fingerpost_limit_usage_ratio{limit="service-routes",limited_namespace="`+ns.NS+`"} 1\.`, func() string {
		_, metrics, _ := n.Agent.Get("/metrics")
		return metrics
	})
	_, err := testbed.Call(t, ns.localPod("web-1-a").StartSidecar().Sidecar.Conn, "a.S0")
	if want := "Pod " + ns.NS + "/exporter, but"; !strings.Contains(fmt.Sprint(err), want) || !strings.Contains(fmt.Sprint(err), "limit-exceeded") {
		t.Errorf("a call to a refused gRPC service: %v", err)
	}

	t.Log("check needs no agent")
	n.Agent.Stop()
	out, _, code := testbed.RunCommand(t, "check", "--kubeconfig", ns.Kubeconfig, "-o", "json")
	if code != 1 {
		t.Errorf("check has exited with %d", code)
	}
	for _, want := range []string{"NS/HTTPRoute/b", "NS/AuthorizationPolicy/p14, NS/AuthorizationPolicy/p15", "NS/Pod/exporter", "Pod NS/long"} {
		if want = strings.ReplaceAll(want, "NS", ns.NS); !strings.Contains(out, `"found": "`+want) {
			t.Errorf("check does not name %s:\n%s", want, out)
		}
	}

	t.Log("a restarted agent agrees, and fetches the objects that fit again")
	n.RestartAgent()
	waitFor(t, `p14 is invalid`, policies)
	must(t, ns.client(gateway.HTTPRoute).Delete(t.Context(), "a", metav1.DeleteOptions{}))
	waitFor(t, `reason:Accepted status:True`, status)
	for _, name := range []string{"p00", "p01"} {
		must(t, ns.client(authz.Kind).Delete(t.Context(), name, metav1.DeleteOptions{}))
	}
	waitFor(t, `14 enforced, 0 in shadow mode"`, policies)

	t.Log("the budgets are adjustable")
	ns.create(gateway.HTTPRoute, "c", route("api", rule(3, setHeaders(strings.Repeat("v", 4000)))))
	n.RestartAgent("--budget-factor", "2")
	n.Agent.Services() // publishes all changes
	if strings.Contains(n.Agent.Log.String(), "budget") {
		t.Errorf("with twice the budget:\n%s", n.Agent.Log)
	}
}

func TestOrdinaryLargeNamespaceIsUnaffected(t *testing.T) {
	const pods, workloads, routes, methods = 6000, 2000, 2000, 2000
	n := testbed.NewRouteNode(t)
	for i := range pods {
		p := testbed.NewPod(fmt.Sprintf("app%d-1-%d", i%workloads, i), fmt.Sprintf("10.200.%d.%d", i/250, 1+i%250), 50051)
		p.Spec.NodeName = "n2"
		p.Annotations = map[string]string{annotations.Services: fmt.Sprintf("app%d.A,app%[1]d.B,app%[1]d.C", i%workloads)}
		n.Add(p)
	}
	server, _ := n.Serve("cart-1-a", []string{cart}, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		return s.SendMsg(&emptypb.Empty{})
	}))
	n.AddService("cart", server)
	for i := range routes {
		name := fmt.Sprint("app", i)
		objects := testbed.NewService(name, 0, "grpc", repeat(pods/workloads, func(j int) *corev1.Pod { return n.Pods[i+j*workloads] })...)
		objects[0].(*corev1.Service).Spec.ClusterIP = fmt.Sprintf("10.98.%d.%d", i/250, 1+i%250)
		n.ServiceObjects[name] = objects
		r := usualRoute(name, "cart")
		r["apiVersion"], r["kind"], r["metadata"] = gateway.Group+"/v1", gateway.GRPCRoute, object{"namespace": "prod", "name": name}
		n.RouteObjects[name] = r
	}
	client := testbed.NewPod("gateway-1-a", testbed.NextAddr(), 50051)
	client.Namespace, client.Spec.Containers[0].Ports = "other", nil
	n.Add(client)
	n.Apply()
	n.StartSidecar(t, "delta", "other/gateway-1-a")
	if got := callAll(t, n.DialSidecar(t, nil, fmt.Sprintf("app%d.prod:80", routes-1)), 1, "x-canary", "true"); got != "cart-1-a" {
		t.Errorf("the last route sends a call to %s", got)
	}
	conn := n.DialSidecar(t, nil, "cart.prod:80")
	for i := range methods {
		must(t, conn.Invoke(testbed.WithTimeout(t), fmt.Sprint("/", cart, "/M", i), &emptypb.Empty{}, &emptypb.Empty{}))
	}
	waitFor(t, fmt.Sprintf("^%d calls$", methods), func() string {
		_, metrics, _ := n.Agent.Get("/metrics")
		total := 0
		for _, count := range regexp.MustCompile(`(?m)^grpc_client_calls_total.* (\d+)$`).FindAllStringSubmatch(metrics, -1) {
			calls, _ := strconv.Atoi(count[1])
			total += calls
		}
		return fmt.Sprint(total-1, " calls") // without the route's
	})
	if got := len(n.Agent.Services()); got != 3*workloads+1 {
		t.Errorf("%d gRPC services, want %d", got, 3*workloads+1)
	}
	if log := n.Agent.Log.String(); strings.Contains(log, "budget") {
		t.Errorf("the agent has logged:\n%.3000s", log)
	}
}

func TestOrdinaryRoutesFitInTheDefaultBudgets(t *testing.T) {
	origins := repeat(64, func(i int) any { return fmt.Sprintf("https://app-%d.example.com", i) })
	for name, c := range map[string]struct {
		routes, ports int
		route         object
	}{
		"canaries":    {2000, 1, usualRoute("s", "api")},
		"ten matches": {200, 1, route("s", rule(10, nil), rule(1, nil))},
		"three ports": {300, 3, usualRoute("s", "api")},
		"64 origins":  {20, 1, route("s", rule(10, object{"type": "CORS", "cors": object{"allowOrigins": origins}}))},
	} {
		c.route["metadata"] = object{"namespace": "tenant", "name": "service-1000"}
		cost := c.ports * costOf(t, c.route)
		if cost > budget.ServiceRoutes.Size || c.routes*cost > budget.Routes.Size {
			t.Errorf("%s: each route costs %d kB, so only %d fit", name, cost/1000, budget.Routes.Size/cost)
		}
	}
}
