//go:build integration

package calls_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/client"
)

// waitUnused waits until these methods of the workloads are listed as unused, and no others.
func waitUnused(a *testbed.Agent, want ...string) {
	a.T.Helper()
	rig.Eventually(a.T, testbed.Timeout, func() error {
		var unused callstats.Unused
		if err := json.Unmarshal([]byte(a.Run("calls", "--unused", "-o", "json")), &unused); err != nil {
			return err
		}
		var got []string
		for _, m := range unused.Methods {
			got = append(got, m.Callee.String()+" "+m.Method)
		}
		if !slices.Equal(got, want) || len(unused.Silent) > 0 {
			return fmt.Errorf("unused are %q, silent %v; want %q", got, unused.Silent, want)
		}
		return nil
	})
}

func TestMethodsThatSidecarsCallAreNotUnused(t *testing.T) {
	s := newShop(t)
	web := s.addCaller("web-1-a", "10.77.6.1")
	a := s.startAgent()
	web.connect()
	cart, stock := "prod/Deployment/cart shop.v1.Cart/", "prod/Deployment/stock shop.v1.Stock/"
	waitUnused(a, cart+"Chat", cart+"Say", cart+"Watch", stock+"Chat", stock+"Say", stock+"Watch")
	web.call(web.conns[0], "/shop.v1.Cart/Say", codes.OK)
	web.call(web.stock, "/shop.v1.Stock/Say", codes.NotFound)
	left := []string{cart + "Chat", cart + "Watch", stock + "Chat", stock + "Watch"}
	waitUnused(a, left...)
	a.Stop()
	a = s.startAgent()
	waitUnused(a, left...) // the history survives an agent restart

	s.serve("stock-2-a", "10.77.5.6", "shop.v1.Store")
	s.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		const want = "prod/Deployment/web calls shop.v1.Stock/Say (last on "
		if out := a.Run("explain", "workload", "-o", "wide", "prod/stock"); !strings.Contains(out, want) || !strings.Contains(out, "which ReplicaSet/stock-2 no longer serves") {
			return fmt.Errorf("%q is not in\n%s", want, out)
		}
		return nil
	})
}

// An xDS client counts as a possible caller even if it is neither Envoy nor a gRPC library.
func TestUnusedListsEveryConnectedClientWithoutReports(t *testing.T) {
	s := newShop(t)
	web := s.addCaller("web-1-a", "10.77.6.1")
	a := s.startAgent()
	node := &corev3.Node{Id: "prod/web-1-a", UserAgentName: "other"}
	testbed.OpenADS(t, testbed.DialUnixFrom(t, web.Network, s.ADSSocket, "localhost"), client.Options{Node: node}).SubscribeAll("prod/shop.v1.Cart")
	rig.Eventually(t, testbed.Timeout, func() error {
		var unused callstats.Unused
		if err := json.Unmarshal([]byte(a.Run("calls", "--unused", "-o", "json")), &unused); err != nil {
			return err
		}
		if len(unused.Silent) != 1 || unused.Silent[0].Client != node.GetId() || unused.Silent[0].Reason == "" {
			return fmt.Errorf("silent clients are %v, want %s", unused.Silent, node.GetId())
		}
		return nil
	})
}
