//go:build integration

package routes_test

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Each edit of the manifest moves the route to a new Service, and deletes the Service to which the
// route led before.
func TestRouteMovedFromADeletedServiceLosesNoCall(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		m.AddService("shop")
		backends := map[string][]any{}
		for _, color := range []string{"blue", "green"} {
			p, _ := m.Serve(color+"-1-a", []string{"shop.Web"})
			m.AddService(color, p)
			backends[color] = m.ServiceObjects[color]
		}
		move := func(from, to string) {
			delete(m.ServiceObjects, from)
			m.ServiceObjects[to] = backends[to]
			m.SetRoute("GRPCRoute", "prod", "move", "shop", fmt.Sprintf("  - backendRefs: [{name: %s, port: 80}]\n", to))
			m.Apply()
		}
		move("green", "blue")
		m.StartSidecar(t, api, "prod/me")
		conn := m.DialAuthority("shop.prod")
		testbed.WaitAnsweredBy(t, conn, "shop.Web", "blue-1-a")
		answered, stop := fixture.CallWithoutPause(t, conn, "shop.Web")
		for range 10 {
			move("blue", "green")
			testbed.WaitAnsweredBy(t, conn, "shop.Web", "green-1-a")
			move("green", "blue")
			testbed.WaitAnsweredBy(t, conn, "shop.Web", "blue-1-a")
		}
		stop()
		if answered() < 100 {
			t.Errorf("only %d calls were made", answered())
		}
		m.Agent.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
	})
}
