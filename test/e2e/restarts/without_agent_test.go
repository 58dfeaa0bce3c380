//go:build integration

package restarts_test

import (
	"fmt"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// envoyproxy/envoy#32688: Envoy lost listeners and clusters when it lost the connection to its
// control plane. The agent sends no resource with a TTL, so Envoy keeps them all while it
// cannot reach the agent.
func TestEnvoyKeepsItsConfigurationWithoutAnAgent(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		t.Parallel()
		w, s := testbed.NewShop(t), testbed.NewNode(t)
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
		e.CheckInSync()
		if api == "delta" {
			checkNoTTL(t, s.ADSSocket)
		}
		dump := e.ConfigDump()
		answered, stop := testbed.CallConstantly(t, e.Conn, "shop.v1.Cart")
		before, _ := e.Stat("cluster.fingerpost.upstream_cx_connect_fail")
		a.Kill()
		e.WaitFor(t, testbed.Timeout, func() error {
			if n, ok := e.Stat("cluster.fingerpost.upstream_cx_connect_fail"); !ok || n < before+4 {
				return fmt.Errorf("Envoy has tried %d times (%t)", n-before, ok)
			}
			return nil
		})
		testbed.WaitMoreCalls(t, answered)
		testbed.CheckSame(t, "without the agent", dump, e.ConfigDump())
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
		stop()
	})
}

// checkNoTTL requests all resources, and checks that none has a TTL.
func checkNoTTL(t *testing.T, socket string) {
	t.Helper()
	conn, err := client.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(testbed.WithTimeout(t))
	if err != nil {
		t.Fatal(err)
	}
	requests := []*discoveryv3.DeltaDiscoveryRequest{
		{TypeUrl: xds.Cluster.URL(), Node: &corev3.Node{Id: "prod/raw"}},
		{TypeUrl: xds.Endpoint.URL(), ResourceNamesSubscribe: []string{"prod/shop.v1.Cart"}},
		{TypeUrl: xds.Listener.URL()},
		{TypeUrl: xds.Route.URL(), ResourceNamesSubscribe: []string{"egress"}},
	}
	for _, r := range requests {
		if err := stream.Send(r); err != nil {
			t.Fatal(err)
		}
	}
	for seen := map[string]bool{}; len(seen) < len(requests); {
		r, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, one := range r.GetResources() {
			seen[r.GetTypeUrl()] = true
			if one.GetTtl() != nil {
				t.Errorf("%s %s has the TTL %v", r.GetTypeUrl(), one.GetName(), one.GetTtl())
			}
		}
		if err := stream.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce()}); err != nil {
			t.Fatal(err)
		}
	}
}
