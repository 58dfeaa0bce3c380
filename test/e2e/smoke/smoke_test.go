package smoke_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"testing"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
)

func TestCallsOfOneConnectionAreBalancedAndFollowThePods(t *testing.T) {
	t.Parallel()
	fixture.ForEachClientKind(t, cart, func(t *testing.T, n *fixture.Node, start func() fixture.ClientKind) {
		m := fixture.NewShop(t)
		a := n.StartAgent(t, "--source", m.Source()).WaitReady()
		conn := start().Conn
		fixture.WaitAnsweredBy(t, conn, cart, "cart-1-a", "cart-1-b")
		if err := rig.CheckShares(fixture.CountCalls(t, conn, cart, 300), map[string]float64{"cart-1-a": 0.5}); err != nil {
			t.Error(err)
		}

		stream := fixture.OpenStreamTo(t, conn, cart, "cart-1-a")
		_, stop := fixture.CallConstantly(t, conn, cart)
		defer stop()
		fixture.Terminate(m.Pods[0])
		m.Serve("cart-1-c", []string{cart})
		m.Write()
		fixture.Sync(a)
		fixture.WaitAnsweredBy(t, conn, cart, "cart-1-b", "cart-1-c")
		fixture.CheckStreamStays(t, stream, "cart-1-a")
	})
}

func TestSidecarHasEachChangeAfterTheBarrier(t *testing.T) {
	s := newShop(t)
	s.serve("cart-1-1")
	e := s.start()
	fixture.WaitAnsweredBy(t, e.Conn, cart, "cart-1-1")
	for pods := 2; pods <= 10; pods++ {
		s.serve(fmt.Sprint("cart-1-", pods))
		s.Apply()
		if got, err := e.Endpoints("prod/" + cart); err != nil || len(got) != pods {
			t.Fatalf("the sidecar has %v (%v), want %d endpoints", got, err, pods)
		}
	}
}

func TestFailingPodLosesItsCalls(t *testing.T) {
	s := newShop(t)
	s.expose("cart", s.serve("cart-1-a"), s.serve("cart-1-b"), s.serve("cart-1-c", failing(unavailable)))
	s.start()
	conn := s.DialAuthority("cart")
	rig.Eventually(t, fixture.Timeout, func() error {
		for range 50 {
			if _, err := fixture.Call(t, conn, cart); err != nil {
				return err
			}
		}
		return s.checkOutput("top --by pod", `cart-1-c .* failing`)
	})
}

func TestRetriesAndHedgesHideABadPod(t *testing.T) {
	s := newShop(t)
	for _, c := range []struct {
		name   string
		fault  func(context.Context) error
		policy map[string]string
	}{
		{"retried", unavailable, map[string]string{annotations.RetryOn: "unavailable"}},
		{"hedged", hang, map[string]string{annotations.HedgeDelay: "10ms", annotations.IdempotentMethods: cart + "/Say"}},
	} {
		good, bad := s.serve(c.name+"-1-good"), s.serve(c.name+"-1-bad", failing(c.fault))
		good.Annotations, bad.Annotations = c.policy, c.policy
		fixture.PinRoundRobin(good, bad)
		s.expose(c.name, good, bad)
	}
	s.start()
	for name := range s.ServiceObjects {
		if got := fixture.CountCalls(t, s.DialAuthority(name), cart, 10); got[name+"-1-good"] != 10 {
			t.Errorf("calls to %s were served by %v", name, got)
		}
	}
}

func TestRoutesSplitCallsAndTranscodeJSON(t *testing.T) {
	s := newShop(t)
	s.expose("cart", s.serve("cart-1-a"))
	s.expose("canary", s.serve("canary-1-a"))
	s.SetRoute("GRPCRoute", "prod", "cart", "cart",
		"  - backendRefs: [{name: cart, port: 80, weight: 4}, {name: canary, port: 80, weight: 1}]")
	s.expose("books", s.StartLibrary("books-1-a", "Books", "title"))
	s.SetRoute("HTTPRoute", "prod", "books", "books", "  - backendRefs: [{name: books, port: 80}]")
	s.start()
	served := fixture.CountCalls(t, s.DialAuthority("cart"), cart, 400)
	if err := rig.CheckShares(served, map[string]float64{"cart-1-a": 0.8, "canary-1-a": 0.2}); err != nil {
		t.Error(err)
	}
	s.WaitResponse(fixture.HTTPRequest{Host: "books", Path: "/v1/Books/none"}, `404 {"code":5,"message":"no such item"}`)
}

func TestCommandsAndMetricsShowCalls(t *testing.T) {
	s := newShop(t)
	s.serve("cart-1-a")
	fixture.CountCalls(t, s.start().Conn, cart, 7)
	counted := regexp.MustCompile(`(?m)^grpc_client_call_duration_seconds_count\{.*/Say",grpc_status="OK".*\} 7$`)
	rig.Eventually(t, fixture.Timeout, func() error {
		if _, metrics, err := s.Agent.Get("/metrics"); !counted.MatchString(metrics) {
			return fmt.Errorf("no metric matches %s: %v\n%s", counted, err, metrics)
		}
		return nil
	})
	if err := errors.Join(
		s.checkOutput("services", cart),
		s.checkOutput("proxies", "web-1-a"),
		s.checkOutput("calls", cart+"/Say"),
		s.checkOutput("explain call --from "+caller+" /"+cart+"/Say", "OK: routed to 1 endpoint"),
	); err != nil {
		t.Error(err)
	}
}

func TestCallsContinueWhileTheAgentRestarts(t *testing.T) {
	s := newShop(t)
	s.serve("cart-1-a")
	e := s.start()
	answered, stop := fixture.CallConstantly(t, e.Conn, cart)
	defer stop()
	fixture.WaitMoreCalls(t, answered)
	s.Agent.Kill()
	fixture.WaitMoreCalls(t, answered)

	s.serve("cart-1-b")
	s.StartAgent(t, "--source", s.Write().Source()).WaitReady()
	fixture.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b")
	e.CheckInSync()
}
