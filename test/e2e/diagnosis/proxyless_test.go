//go:build integration

package diagnosis_test

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/harness"
)

func misspelledTarget(t *testing.T) *scene {
	s := startShop(t)
	callInBackground(t, s.DialProxyless(t, webPod, "cart.prod:80"))
	var conn *grpc.ClientConn
	return &scene{
		target: localTarget(s.Node, explainWeb),
		cause: func() {
			conn = s.DialProxyless(t, webPod, "carts.prod:80")
			keepTrying(t, conn)
		},
		says:   []string{"xds:///carts.prod:80", "did you mean cart:80?"},
		remedy: func() { conn.Close() },
	}
}

func TestFailuresOfProxylessClientsAreNamedWithTheirCause(t *testing.T) {
	n := newServiceNode(t)
	n.API.InstallCRDs(t, harness.GatewayCRDs(t)...)
	n.RestartAgent("--identity=false", "--redirect=false") // all clients are in this process
	serve := func(name string, handle func(context.Context) error) {
		respond := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if err := handle(ctx); err != nil {
				return nil, err
			}
			return next(ctx, request)
		}
		n.AddService(name, n.NewPod(name+"-1-a", mtls.Disabled).Serve(cartService, grpc.UnaryInterceptor(respond)))
	}
	succeed := func(context.Context) error { return nil }
	block := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	var lookups atomic.Int64
	serve("lookup", func(context.Context) error {
		if lookups.Add(1)%2 == 0 {
			return grpcstatus.Error(codes.NotFound, "no such item")
		}
		return nil
	})
	serve("watched", block)
	serve("broken", func(context.Context) error { return failCall() })
	serve("slow", block)
	for _, name := range []string{"cart", "unmatched", "misrouted", "routed"} {
		serve(name, succeed)
	}
	n.AddService("dead", n.NewPod("dead-1-a", mtls.Disabled).SetReady())
	n.create(newService("empty", "grpc", ""))
	n.API.CreateRoute(t, "HTTPRoute", "slow", `  - {timeouts: {request: 400ms}, backendRefs: [{name: slow, port: 80}]}`)
	n.API.CreateRoute(t, "GRPCRoute", "misrouted", `  - {backendRefs: [{name: missing, port: 80}]}`)
	n.API.CreateRoute(t, "GRPCRoute", "unmatched",
		`  - {matches: [{method: {service: shop.v2.Cart}}], backendRefs: [{name: unmatched, port: 80}]}`)
	n.API.CreateRoute(t, "GRPCRoute", "routed",
		`  - {matches: [{method: {service: `+cartService+`, method: Say}}], backendRefs: [{name: routed, port: 80}]}`)

	web := n.NewPod("web-1-a", mtls.Disabled)
	for _, target := range []string{
		"cart:80", "lookup:80", "watched:80", "routed:80", // the controls
		"cart:81", "cart.other:80", "empty:50051", "dead:80", "broken:80", "slow:80", "misrouted:80", "unmatched:80",
		"shop.v1.Carts",
	} {
		keepTrying(t, n.DialProxyless(t, web.ID, target))
	}
	const orders = "shop.v1.Orders" // a control that is dialed by its gRPC service
	n.NewPod("orders-1-a", mtls.Disabled).Serve(orders)
	byName := n.DialProxyless(t, web.ID, orders)
	repeat(t, func() { _, _ = demo.Say(t.Context(), byName, orders) })
	g := podTarget(n.TLSNode, web)
	waitForWarnings(t, &g,
		[]string{"target-unknown", "xds:///cart:81", "dial xds:///cart:80"},
		[]string{"target-unknown", "xds:///cart.other:80", "did you mean"},
		[]string{"target-unknown", "xds:///empty:50051", "no pod matches the selector app=empty"},
		[]string{"target-unknown", "xds:///misrouted:80", "/missing not found"},
		[]string{"target-unknown", "xds:///unmatched:80", "no rule matches"},
		[]string{"target-unknown", "xds:///shop.v1.Carts"},
		[]string{"connections-failing", "xds:///dead:80", "are refused"},
		[]string{"calls-failing", web.ID, "/broken were not OK"},
		[]string{"calls-failing", "/slow were not OK", "timeout of 400ms"})
}
