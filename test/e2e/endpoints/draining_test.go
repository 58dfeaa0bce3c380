//go:build integration

package endpoints_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestDrainingPodKeepsItsStreamsAndGetsNoCalls(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		w := testbed.NewManifest(t)
		a, first := w.Serve("cart-1-a", []string{"shop.v1.Cart"})
		b, second := w.Serve("cart-1-b", []string{"shop.v1.Cart"})
		w.Write()
		s.StartAgent(t, "--source", w.Source()).WaitReady()
		f := start()
		stream := testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-a")
		answered, stop := fixture.CallWithoutPause(t, f.Conn, "shop.v1.Cart")

		testbed.Terminate(a)
		w.Write()
		f.Has(map[string]string{first.Addr(): "DRAINING", second.Addr(): "HEALTHY"})
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-b")
		testbed.WaitNoCallsTo(t, first, "shop.v1.Cart", answered)
		calls := first.Calls("shop.v1.Cart")
		for range 20 {
			if who, err := testbed.Call(t, f.Conn, "shop.v1.Cart"); err != nil || who != "cart-1-b" {
				t.Errorf("a call while one pod drains: %q, %v", who, err)
			}
			testbed.CheckStreamStays(t, stream, "cart-1-a")
		}
		if n := first.Calls("shop.v1.Cart"); n != calls {
			t.Errorf("the draining pod got %d calls", n-calls)
		}

		// If all pods are draining, they still receive calls.
		testbed.Terminate(b)
		w.Write()
		f.Has(map[string]string{first.Addr(): "HEALTHY", second.Addr(): "HEALTHY"})
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")

		w.Remove(b)
		w.Write()
		f.Has(map[string]string{first.Addr(): "HEALTHY"})
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-a")
		testbed.CheckStreamStays(t, stream, "cart-1-a")
		testbed.WaitMoreCalls(t, answered)
		stop()
		if err := stream.CloseSend(); err != nil {
			t.Error(err)
		}
	})
}

// A stream to a removed pod continues until its server ends it.
func TestStreamOutlivesRemovalOfItsEndpoint(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		w := testbed.NewManifest(t)
		a, _ := w.Serve("cart-1-a", []string{"shop.v1.Cart"})
		_, second := w.Serve("cart-1-b", []string{"shop.v1.Cart"})
		w.Write()
		s.StartAgent(t, "--source", w.Source()).WaitReady()
		f := start()
		stream := testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-a")
		w.Remove(a)
		w.Write()
		f.Has(map[string]string{second.Addr(): "HEALTHY"})
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-b")
		testbed.CheckStreamStays(t, stream, "cart-1-a")
	})
}

func TestScaleToZeroAndBackCostsNoSecondCollect(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		h := testbed.NewReflection()
		w := testbed.NewManifest(t)
		a, first := w.Serve("cart-1-a", []string{"shop.v1.Cart"}, h.ServerOption())
		w.Serve("stock-1-a", []string{"shop.v1.Stock"})
		w.Write()
		agent := s.StartAgent(t, "--source", w.Source()).WaitReady()
		f := start()
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-a")
		w.Remove(a)
		w.Write()
		f.Has(map[string]string{})
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := testbed.Call(t, f.Conn, "shop.v1.Cart")
			if status.Code(err) == codes.Unavailable {
				return nil
			}
			return fmt.Errorf("a call without a pod: %v, want UNAVAILABLE", err)
		})
		collects := agent.Metric(`fingerpost_collects_total{result="known"}`)

		// Reflection is blocked from here on, so the agent must rely on its earlier discovery result.
		h.Hold()
		defer h.Release()
		w.Add(a)
		w.Write()
		f.Has(map[string]string{first.Addr(): "HEALTHY"})
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-a")
		if n := agent.Metric(`fingerpost_collects_total{result="known"}`); n != collects {
			t.Errorf("%s collects, %s before the scale to zero", n, collects)
		}
	})
}
