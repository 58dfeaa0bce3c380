//go:build integration

package endpoints_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Pods are replaced one at a time. As with a kubelet, each server starts shutting down as soon as its pod is
// terminating, before any client knows.
func TestRollingUpdateUnderLoadLosesNoCall(t *testing.T) {
	const rounds = 200
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		w := testbed.NewManifest(t)
		w.Serve("cart-1-stays", []string{"shop.v1.Cart"})
		old, server := w.Serve("cart-1-0", []string{"shop.v1.Cart"})
		w.Write()
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		f := start()
		stream := testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-stays")
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-stays", "cart-1-0")
		answered, stop := fixture.CallWithoutPause(t, f.Conn, "shop.v1.Cart")
		var ending sync.WaitGroup
		for i := range rounds {
			next, successor := w.Serve(fmt.Sprintf("cart-1-%d", i+1), []string{"shop.v1.Cart"})
			testbed.Terminate(old)
			w.Write()
			ending.Go(server.GracefulStop)
			testbed.WaitMoreCalls(t, answered)
			testbed.CheckStreamStays(t, stream, "cart-1-stays")
			w.Remove(old)
			w.Write()
			old, server = next, successor
			// Envoy sends calls before the server's handshake, and cannot retry them if the server stops just then.
			fixture.Sync(a)
			rig.Until(t, testbed.Timeout, "a call to the new pod", func() bool { return server.Calls("shop.v1.Cart") > 0 })
		}
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-stays", fmt.Sprintf("cart-1-%d", rounds))
		testbed.WaitMoreCalls(t, answered)
		stop()
		ending.Wait()
		a.WaitAccepted("prod/web", "cds", "eds")
		if n := a.Metric(`fingerpost_collects_total{result="known"}`); n != "1" {
			t.Errorf("%s collects of one owner, want 1", n)
		}
	})
}
