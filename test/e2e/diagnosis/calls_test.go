//go:build integration

package diagnosis_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitCounted waits until the agent has counted all calls, so that a control cannot pass for lack of data.
func (s *shop) waitCounted(want uint64) {
	s.t.Helper()
	rig.Eventually(s.t, testbed.Timeout, func() error {
		_, body, err := s.agent.Get("/calls")
		must(s.t, err)
		var reports []callstats.Report
		must(s.t, json.Unmarshal([]byte(body), &reports))
		var got uint64
		for _, sum := range callstats.Group(reports, func(*callstats.Row) bool { return true }) {
			got += sum.Total
		}
		if got != want {
			return fmt.Errorf("the agent has counted %d calls, want %d", got, want)
		}
		return nil
	})
}

// callUntilFailed makes calls until the given number of them have failed, and returns the number of all calls.
func callUntilFailed(t *testing.T, conn *grpc.ClientConn, failures int) uint64 {
	t.Helper()
	const maxCalls = 5000
	for calls := uint64(1); calls <= maxCalls; calls++ {
		if _, err := testbed.Call(t, conn, cartService); err != nil {
			failures--
		}
		if failures == 0 {
			return calls
		}
	}
	t.Fatalf("%d failures are missing after %d calls", failures, maxCalls)
	return 0
}

// The healthy scene has 1 failure in more than 1,000 calls.
func failingServers(t *testing.T) *scene {
	s := startShop(t)
	_, conn := s.connectWeb()
	fail := func(times int) {
		for _, pod := range s.carts {
			s.faults.Store(pod.Name, fault(failCall))
		}
		callUntilFailed(t, conn, times)
	}
	callTimes(t, conn, 1000)
	fail(1)
	s.faults.Clear()
	s.waitCounted(1002)
	const explainCall = "call --from " + webPod + " --authority cart.prod:80 /" + cartService + "/Say"
	return &scene{
		target: localTarget(s.Node, explainCall),
		cause: func() {
			callTimes(t, conn, 10) // without a recent success, the problem would be a failure
			fail(50)
		},
		says:   []string{"INTERNAL"},
		remedy: s.faults.Clear,
	}
}

// The call metrics have only the status. The cause comes from the agent's prediction.
func TestCheckNamesTheCauseOfFailingCalls(t *testing.T) {
	t.Parallel()
	s := startShop(t)
	_, conn := s.connectWeb()
	callTimes(t, conn, 3)
	for range 10 {
		err := conn.Invoke(t.Context(), "/shop.v0.Removed/Say", &emptypb.Empty{}, &emptypb.Empty{})
		if err == nil {
			t.Fatal("a call to an unknown service succeeded")
		}
	}
	target := localTarget(s.Node, explainCart)
	rig.Eventually(t, testbed.Timeout, func() error {
		seen := lookAtCheck(t, &target, diagnosis.CallsFailing)
		if !strings.Contains(seen.description, "unknown service shop.v0.Removed") ||
			strings.Contains(seen.description, diagnosis.CallsFailing.Remedy) {
			return fmt.Errorf("check names no cause or no specific remedy:\n%s", seen.output)
		}
		return nil
	})
}

func failingRevision(t *testing.T) *scene {
	s := startShop(t)
	_, conn := s.connectWeb()
	canaries := []string{"cart-2-a", "cart-2-b", "cart-2-c"}
	for _, name := range canaries {
		s.addCart(name)
	}
	s.apply()
	callTimes(t, conn, 30)
	s.waitCounted(31)
	return &scene{
		target: localTarget(s.Node, explainCart),
		cause: func() {
			for _, name := range canaries {
				s.faults.Store(name, fault(failCall))
			}
			callUntilFailed(t, conn, 40) // with half of the calls, 20 failures are only just significant
		},
		says: []string{"revision cart-2"},
		remedy: func() {
			for _, name := range canaries {
				s.removeCart(name)
			}
			s.apply()
		},
	}
}

// In the healthy scene, the EndpointSlice lists a pod that the agent has not seen.
func unreachablePods(t *testing.T) *scene {
	s := startShop(t)
	const unseen = "cart-1-d"
	s.Remove(s.addCart(unseen))
	s.apply()
	_, conn := s.connectWeb()
	if servers := callTimes(t, conn, 60); servers[unseen] == 0 {
		t.Fatalf("the pod that the agent has not seen got no calls: %v", servers)
	}
	s.waitCounted(61)
	return &scene{
		target: localTarget(s.Node, explainCart),
		cause: func() {
			for _, server := range s.servers {
				server.Stop()
			}
			callTimes(t, conn, 7)
		},
		says: []string{"7 calls to prod/cart"},
		remedy: func() {
			for name := range s.servers {
				s.removeCart(name)
			}
			s.addCart("cart-2-a")
			s.apply()
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-2-a")
		},
	}
}

func slowPod(t *testing.T) *scene {
	s := startShop(t)
	_, conn := s.connectWeb()
	callInBackground(t, conn)
	return &scene{
		target: localTarget(s.Node, explainCart),
		cause:  func() { s.faults.Store("cart-1-c", fault(delayCall)) },
		says:   []string{"prod/cart-1-c", "slow"},
		remedy: func() {
			s.removeCart("cart-1-c")
			s.apply()
		},
	}
}
