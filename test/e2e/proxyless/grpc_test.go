//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestProxylessCallsFollowThePods(t *testing.T) {
	w := testbed.NewManifest(t)
	w.Serve("cart-1-a", []string{"shop.v1.Cart"})
	b, server := w.Serve("cart-1-b", []string{"shop.v1.Cart", "shop.v1.Extra"})
	w.Write()
	s := testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	conn := s.DialProxyless(t, "prod/web", "shop.v1.Cart")
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")

	answered, stop := fixture.CallWithoutPause(t, conn, "shop.v1.Cart")
	w.Remove(b)
	w.Write()
	testbed.WaitNoCallsTo(t, server, "shop.v1.Cart", answered)
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a")
	server.GracefulStop()
	testbed.WaitMoreCalls(t, answered)
	w.Serve("cart-1-c", []string{"shop.v1.Cart"})
	w.Write()
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-c")
	testbed.WaitMoreCalls(t, answered)
	stop()
	a.WaitAccepted("prod/web", "lds", "cds", "eds")
	if st := a.Status(); st.Nacks != 0 {
		t.Errorf("%d rejections", st.Nacks)
	}
}

// A channel may be created before its service exists. Its calls succeed as soon as a pod serves
// the service.
func TestProxylessChannelOfServiceThatAppearsLater(t *testing.T) {
	w := testbed.NewShop(t)
	s := testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	conn := s.DialProxyless(t, "prod/web", "shop.v1.Late")
	// gRPC waits 15s before it treats a resource as missing. A caller with a shorter deadline gets DEADLINE_EXCEEDED.
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if who, err := demo.Say(ctx, conn, "shop.v1.Late"); err == nil {
		t.Errorf("a call of a service without pods is answered by %s", who)
	}
	a.WaitAccepted("prod/web")
	w.Serve("late-1-a", []string{"shop.v1.Late"})
	w.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		who, err := testbed.Call(t, conn, "shop.v1.Late", grpc.WaitForReady(true))
		if err == nil && who != "late-1-a" {
			err = fmt.Errorf("answered by %s", who)
		}
		return err
	})
	a.WaitAccepted("prod/web", "lds", "cds", "eds")
	if st := a.Status(); st.Nacks != 0 {
		t.Errorf("%d rejections", st.Nacks)
	}
}

// Calls continue while the agent is down, and the client reconnects to the next agent.
func TestProxylessClientKeepsCallingWithoutTheAgent(t *testing.T) {
	for _, end := range []struct {
		name string
		how  func(*testbed.Agent)
	}{{"stop", (*testbed.Agent).Stop}, {"kill", (*testbed.Agent).Kill}} {
		t.Run(end.name, func(t *testing.T) {
			w := testbed.NewShop(t)
			s := testbed.NewNode(t)
			a := s.StartAgent(t, "--source", w.Source()).WaitReady()
			conn := s.DialProxyless(t, "prod/web", "shop.v1.Cart")
			testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
			answered, stop := fixture.CallWithoutPause(t, conn, "shop.v1.Cart")
			end.how(a)
			testbed.WaitMoreCalls(t, answered)
			a = s.StartAgent(t, "--source", w.Source()).WaitReady()
			a.WaitAccepted("prod/web")
			testbed.WaitMoreCalls(t, answered)
			w.Serve("cart-1-c", []string{"shop.v1.Cart"})
			w.Write()
			testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-b", "cart-1-c")
			stop()
			if st := a.Status(); st.Nacks != 0 {
				t.Errorf("%d rejections", st.Nacks)
			}
		})
	}
}
