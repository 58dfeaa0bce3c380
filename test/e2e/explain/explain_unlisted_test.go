//go:build integration

package explain_test

import (
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// Pods whose servers have no reflection still receive the calls that dial their Services.
func TestApplicationWithoutReflectionIsExplained(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	orders, _ := w.Serve("orders-1-a", []string{"shop.Orders"}, testbed.RefuseReflection(codes.Unimplemented))
	web := w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 50051))
	web.Spec.Containers[0].Ports = nil
	w.Objects = testbed.NewService("orders", 1, "grpc", orders)
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	c.MustSubscribe(xds.Listener)

	const direct = "calling /shop.Orders/Say: "
	for _, row := range []struct{ args, want string }{
		{"explain pod -o wide prod/orders-1-a", "prod/orders-1-a receives calls through Service prod/orders; its gRPC services are unknown, which is harmless for these calls: "},
		{"explain pod -o wide prod/orders-1-a", "in workload Deployment/orders"},
		{"explain pod -o wide pod/orders-1-a -n prod", "prod/orders-1-a receives calls through"},
		{"explain pod -o wide prod/web-1-a", "prod/web-1-a receives no calls: "},
		{"explain workload -o wide -n prod deploy/orders", "Deployment/orders in namespace prod receives calls through Service prod/orders with 1 pod; its gRPC services are unknown, which is harmless for these calls: "},
		{"explain service -o wide -n prod orders", "prod/orders is a Kubernetes Service with no known gRPC services; calls to it are routed to its 1 pod\n"},
		{"explain service -o wide svc/orders -n prod", "prod/orders is a Kubernetes Service"},
		{"explain service -o wide shop.Orders", "ReplicaSet/orders-1 might serve it: "},
		{"diagnostics owners -n prod -o wide deployment/orders", "Deployment/orders"},
		{"proxies -n prod deploy/web", "web-1-a"},
		{"services -n prod", "no gRPC service found in namespace prod: servers without reflection are not listed"},
		{"services", "no gRPC service found: servers without reflection"},

		{"explain call -o wide -n prod --authority orders:80 /shop.Orders/Say", direct + "OK: the call is sent directly: no calling pod was specified; routed to 1 endpoint of port 80 of Service prod/orders"},
		{"explain call -o wide -n prod --authority dns:///orders:80 /shop.Orders/Say", direct + "OK: "},
		{"explain call -o wide -n prod --authority orders /shop.Orders/Say", direct + "UNAVAILABLE: the call is sent directly: no calling pod was specified; orders has no port, so a gRPC client dials port 443: Service prod/orders has no TCP port 443 (available ports: 80)"},
		{"explain call -o wide -n prod --authority orders /shop.Orders/Say", "dial orders:80\n"},
		{"explain call -o wide -n prod --authority orders --http-method GET /", "calling /: OK: "}, // an HTTP client dials port 80
		{"explain call -o wide -n prod --authority https://orders:80 /shop.Orders/Say", "grpc-go rejects URLs such as https://orders:80"},
		{"explain call -o wide -n prod --authority example.com:443 /shop.Orders/Say", "sent to example.com:443, which is outside the cluster"},
		{"explain call -o wide -n prod --authority 192.0.2.7 /shop.Orders/Say", "sent to 192.0.2.7:443, which is outside the cluster"},
		{"explain call -o wide -n prod --authority ordrs /shop.Orders/Say", "did you mean orders:80?"},
		{"explain call -o wide -n prod --authority orders.prd:80 /shop.Orders/Say", "did you mean orders:80?"},
		{"explain call -o wide -n prod --from deploy/web /shop.Orders/Say", "prod/web-1-a calling /shop.Orders/Say: "},

		{"__complete explain pod -n prod orders", "orders-1-a\n"},
		{"__complete explain workload -n prod o", "orders\n"},
		{"__complete explain pod -n shop o", ":4\n"},
	} {
		fields := strings.Fields(row.args)
		at := []string{"--admin-socket", a.AdminSocket}
		if last := len(fields) - 1; fields[0] == "__complete" {
			fields = append(append(fields[:last:last], at...), fields[last])
		} else {
			fields = append(fields, at...)
		}
		out, errs, code := testbed.RunCommand(t, fields...)
		if code != 0 || !strings.Contains(out+errs, row.want) {
			t.Errorf("%s: exit %d\n%s%s\nwant %q", row.args, code, out, errs, row.want)
		}
	}
	testbed.CheckRefused(t, 1, "namespace prd not found; did you mean prod?", nil, "services", "-n", "prd", "--admin-socket", a.AdminSocket)
	// Without a caller, no decisions about clients are shown.
	if out := a.Run("explain", "call", "-o", "wide", "--authority", "example.com:443", "/other.Service/Say"); strings.Contains(out, "orders") {
		t.Errorf("the explanation has decisions about other calls:\n%s", out)
	}
	for _, args := range []string{"owner -n prod", "proxy"} {
		want := map[string]string{"owner -n prod": "did you mean diagnostics owners?", "proxy": "did you mean proxies?"}[args]
		testbed.CheckRefused(t, 2, want, nil, strings.Fields(args)...)
	}
}
