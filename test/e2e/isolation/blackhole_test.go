//go:build integration

package isolation_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The calls expire before the connect timeout, so none of them fails with its connection.
func TestBlackholedPodIsEjectedWithoutWaitingForStatistics(t *testing.T) {
	n := testbed.NewRouteNode(t)
	n.EditBootstrap = func(b map[string]any) {
		if b["stats_sinks"] == nil {
			t.Fatal("the bootstrap has no stats_sinks")
		}
		delete(b, "stats_sinks")
	}
	addr := fixture.Blackhole(t, testbed.NextAddr()+":0")
	lost := n.Add(testbed.NewPod("cart-1-lost", addr.IP.String(), addr.Port))
	lost.Annotations = map[string]string{annotations.Services: fmt.Sprint(addr.Port, "=", cart)}
	good, _ := n.Serve("cart-2-good", []string{cart})
	good.Annotations = map[string]string{annotations.LoadBalancer: "round-robin"} // disables demotion
	lost.Annotations[annotations.LoadBalancer] = "round-robin"
	n.AddService("cart", lost, good)
	n.Apply()
	e, conn := n.StartSidecar(t, "delta", "prod/web"), n.DialAuthority("cart:80")
	var calls sync.WaitGroup
	defer calls.Wait()
	rig.Eventually(t, testbed.Timeout, func() error {
		for range 10 {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
				defer cancel()
				_, _ = demo.Say(ctx, conn, cart)
			})
		}
		if !strings.Contains(e.Admin(t, "/clusters"), addr.String()+"::health_flags::/failed_outlier_check") {
			return errors.New("the pod is not ejected")
		}
		return nil
	})
}
