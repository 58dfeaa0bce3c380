//go:build integration

package commands_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestCommandsNameADemotedPod(t *testing.T) {
	const service = "shop.v1.Cart"
	delay := grpc.ChainUnaryInterceptor(
		func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			time.Sleep(300 * time.Millisecond)
			return handle(ctx, request)
		})
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	a, _ := w.Serve("cart-1-a", []string{service})
	b, _ := w.Serve("cart-1-b", []string{service})
	slow, _ := w.Serve("cart-1-c", []string{service}, delay)
	w.Objects = testbed.NewService("cart", 1, "grpc", a, b, slow)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	agent := s.StartAgent(t, "--source", w.Write().Source(), "--identity=false").WaitReady()
	s.StartSidecar(t, "delta", "prod/web-1-a")
	conn := s.DialSidecar(t, nil, "cart.prod:80")
	_, stop := testbed.RepeatCall(t, func(int64) error {
		_, err := testbed.Call(t, conn, service)
		return err
	})
	defer stop()

	const evidence = " recent calls were slow, median "
	const explainCall = "explain call -o wide --from prod/web-1-a --authority cart.prod:80 /shop.v1.Cart/Say"
	for _, c := range []struct {
		args string
		says []string
	}{
		{"top --by pod", []string{"prod cart-1-c prod/cart:80 ", "% slow (1/1 nodes)"}},
		{"top --by pod shop.v1.Cart", []string{"prod cart-1-a prod/cart:80 ", " 100% healthy "}},
		{"top --by pod cart-1-c", []string{`prod/cart-1-c is demoted for calls to prod/cart:80 from node "n1"`, evidence}},
		{"top", []string{"warning[pod-demoted]: prod/cart-1-c is demoted"}},
		{explainCall, []string{"OK: routed to 3 endpoints", "; demoted: pod prod/cart-1-c (slow)"}},
		{explainCall, []string{"balancer adaptive: least request"}},
		{explainCall, []string{"demoted pod prod/cart-1-c: ", evidence}},
		{explainCall, []string{"weight pod prod/cart-1-a: 100%, healthy"}},
		{"explain pod -o wide prod/cart-1-a", []string{"weight prod/cart-1-a for calls to prod/cart:80: 100%, healthy"}},
		{"explain pod -o wide prod/cart-1-c", []string{"demoted prod/cart-1-c is demoted", evidence}},
		{"explain workload prod/cart", []string{"! demoted prod/cart-1-c is demoted"}},
		{"explain service -o wide prod/cart", []string{"demoted prod/cart-1-c is demoted", evidence}},
	} {
		var text string
		rig.Eventually(t, testbed.Timeout, func() error {
			text, _, _ = testbed.RunCommand(t, append(strings.Fields(c.args), "--admin-socket", s.AdminSocket)...)
			return checkLine(text, c.says...)
		})
		t.Logf("fingerpost %s\n%s", c.args, text)
	}

	page := testbed.StartUI(t, nil, "--admin-socket", s.AdminSocket)
	rig.Eventually(t, testbed.Timeout, func() error {
		var overview struct{ Demoted []struct{ To, Text string } }
		if err := page.Get(t, "calls", &overview); err != nil {
			return err
		}
		return checkLine(fmt.Sprint(overview.Demoted), "prod/Deployment/cart prod/cart-1-c is demoted", evidence)
	})

	// The dashboard and the alert select these labels.
	_, metrics, err := agent.Get("/metrics")
	if err != nil {
		t.Fatal(err)
	}
	for _, series := range []string{
		`fingerpost_demoted_pods{destination_service="prod/cart",reason="slow",source_workload_namespace="prod"} 1 `,
		`fingerpost_demotions_total{reason="slow",source_workload_namespace="prod"} `,
	} {
		if err := checkLine(metrics, series); err != nil {
			t.Error(err)
		}
	}
}
