//go:build integration

package demotion_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// unknownCaller is not a pod of the node, so the agent ignores its reports.
const unknownCaller = "prod/unknown"

func TestIdleStreamDoesNotStarveItsPod(t *testing.T) {
	n, pod := newCart(t)
	n.Remove(n.Pods[2])
	n.AddService("cart", n.Pods[:2]...)
	n.Apply()
	conn := n.StartSidecar(t, "all", unknownCaller).Conn
	testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a", "cart-1-b")
	testbed.OpenStreamTo(t, conn, cart, "cart-1-a")
	pod.calls.Store(0)
	for range 300 {
		if _, err := testbed.Call(t, conn, cart); err != nil {
			t.Fatal(err)
		}
	}
	if got := pod.calls.Load(); got < 100 || got > 150 {
		t.Errorf("the pod with the stream got %d of 300 calls, want 100 to 150", got)
	}
}

func TestPodWithoutStreamsIsNotFlooded(t *testing.T) {
	n, pod := newCart(t)
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	conn := n.DialAuthority("cart")
	for i := range 20 {
		testbed.OpenStreamTo(t, conn, cart, fmt.Sprint("cart-1-", []string{"b", "c"}[i%2]))
	}
	waitShare(t, pod, keepCalling(t, conn), 0.25, 0.45)
}

// The rejecting pod is always idle, while each other pod has 30 calls in flight.
func TestRejectingPodDoesNotAttractCalls(t *testing.T) {
	others := &faultyPod{}
	others.fault.Store(new(fault(slow)))
	n, pod := newCart(t, others.option())
	pod.fault.Store(new(fault(rejecting)))
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	waitShare(t, pod, keepCalling(t, n.DialAuthority("cart")), 0, 0.02)
}

// The calls at the stalled pod have not ended, so there can be no evidence. With round robin, 30 callers would all be
// stuck after 60 other calls.
func TestStalledPodIsAvoidedWithoutEvidence(t *testing.T) {
	n, pod := newCart(t)
	n.Apply()
	conn := n.StartSidecar(t, "delta", unknownCaller).Conn
	testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a", "cart-1-b", "cart-1-c")
	pod.fault.Store(new(fault(hanging)))
	var answered atomic.Int64
	var callers sync.WaitGroup
	t.Cleanup(callers.Wait)
	for range 30 {
		callers.Go(func() {
			for range 100 {
				if _, err := testbed.Call(t, conn, cart); err != nil {
					return
				}
				answered.Add(1)
			}
		})
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := answered.Load(); got < 120 {
			return fmt.Errorf("the other pods served %d calls, want at least 120", got)
		}
		return nil
	})
}

// The followers respond immediately, as if they redirected the client to the leader.
func TestSlowLeaderKeepsItsShareWithoutOutlierDetection(t *testing.T) {
	n, leader := newCart(t)
	annotate(n, map[string]string{annotations.OutlierDetection: "off"})
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	conn := n.DialAuthority("cart")
	testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a", "cart-1-b", "cart-1-c")
	leader.fault.Store(new(fault(func(context.Context) error {
		time.Sleep(50 * time.Millisecond)
		return nil
	})))
	leader.calls.Store(0)
	for range 210 {
		if _, err := testbed.Call(t, conn, cart); err != nil {
			t.Fatal(err)
		}
	}
	if got := leader.calls.Load(); got < 67 {
		t.Errorf("the leader got %d of 210 calls, want a third", got)
	}
}
