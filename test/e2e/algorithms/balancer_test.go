//go:build integration

package algorithms_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// One of three pods has a call in flight. That divides its weight by 2^0.8, which leaves it 22% of the calls.
func TestLeastRequestIsTheDefaultAndRoundRobinIsOptional(t *testing.T) {
	s := newShop(t, nil, "cart-1-a", "cart-1-b", "cart-1-c")
	s.apply()
	e := s.StartSidecar(t, "delta", "prod/web")
	conn := s.dial(t, "cart")
	testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a", "cart-1-b", "cart-1-c")
	testbed.OpenStreamTo(t, conn, cart, "cart-1-a")
	if got := fixture.CountCalls(t, conn, cart, 450); got["cart-1-a"] < 90 || got["cart-1-a"] > 110 {
		t.Errorf("shares: %v, want 100 calls for the busy pod", got)
	}

	for _, pod := range s.Pods {
		pod.Annotations = map[string]string{annotations.LoadBalancer: "round-robin"}
	}
	s.apply()
	rig.Eventually(t, testbed.Timeout, func() error {
		var last [3]string
		for i := range 60 {
			pod, err := testbed.Call(t, conn, cart)
			if err != nil || i >= len(last) && pod != last[i%len(last)] {
				return fmt.Errorf("call %d went to %q after %q: %v", i, pod, last, err)
			}
			last[i%len(last)] = pod
		}
		return nil
	})
	want := map[string]int{"cart-1-a": 10, "cart-1-b": 10, "cart-1-c": 10}
	if got := fixture.CountCalls(t, conn, cart, 30); !maps.Equal(got, want) {
		t.Errorf("round robin gave the shares %v", got)
	}
	e.CheckInSync()
}

// The test waits for the old pod's slow start to end, because a sidecar counts from when it first sees a pod.
func TestSlowStartRampsUpANewPod(t *testing.T) {
	const window = 6 * time.Second
	for _, algorithm := range []string{"adaptive", "round-robin"} {
		t.Run(algorithm, func(t *testing.T) {
			t.Parallel()
			policy := map[string]string{annotations.LoadBalancer: algorithm, annotations.SlowStart: window.String()}
			s := newShop(t, policy, "cart-1-old")
			s.apply()
			e := s.StartSidecar(t, "delta", "prod/web")
			testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-old")
			time.Sleep(window)

			added := time.Now()
			s.serve("cart-1-new")
			s.apply()
			rig.Eventually(t, testbed.Timeout, func() error {
				if got := fixture.CountCalls(t, e.Conn, cart, 1); got["cart-1-new"] == 0 {
					return fmt.Errorf("the new pod got no call: %v", got)
				}
				return nil
			})
			got := fixture.CountCalls(t, e.Conn, cart, 100)
			weight := max(0.1, float64(time.Since(added))/float64(window)) // an upper bound, also on a busy machine
			if most := 100*weight/(1+weight) + 5; float64(got["cart-1-new"]) > most {
				t.Errorf("shares at the start: %v, want at most %.0f for the new pod", got, most)
			}
			rig.Eventually(t, testbed.Timeout, func() error {
				if got := fixture.CountCalls(t, e.Conn, cart, 100); got["cart-1-new"] < 48 {
					return fmt.Errorf("shares at the end: %v", got)
				}
				return nil
			})
			e.CheckInSync()
		})
	}
}
