//go:build integration

package demotion_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// preferZone returns a node whose calls have moved to the only pod in its zone.
func preferZone(t *testing.T) (n *testbed.RouteNode, near *faultyPod, calls *atomic.Int64) {
	n, near = newCart(t)
	annotate(n, map[string]string{annotations.Locality: "auto"})
	for _, pod := range n.Pods {
		pod.Labels[corev1.LabelTopologyZone] = "near"
	}
	for _, pod := range n.Pods[1:3] {
		pod.Spec.NodeName, pod.Labels[corev1.LabelTopologyZone] = "n2", "far"
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	calls = keepCalling(t, n.DialAuthority("cart"))
	waitShare(t, near, calls, 0.9, 0.999)
	return n, near, calls
}

// overloaded serves at most 100 calls a second, and counts the calls that expire in its queue.
func overloaded(expired *atomic.Int64) *fault {
	worker := make(chan struct{}, 1)
	return new(fault(func(ctx context.Context) error {
		select {
		case worker <- struct{}{}:
			time.Sleep(10 * time.Millisecond)
			<-worker
		case <-ctx.Done():
			expired.Add(1)
		}
		return ctx.Err()
	}))
}

func TestCallsLeaveAnOverloadedZoneAndReturn(t *testing.T) {
	_, near, calls := preferZone(t)
	near.fault.Store(overloaded(&atomic.Int64{}))
	waitShare(t, near, calls, 0, 0.5)
	near.fault.Store(nil)
	waitShare(t, near, calls, 0.9, 0.999)
}

func TestStoppingAgentRestoresEvenShares(t *testing.T) {
	n, near, calls := preferZone(t)
	n.Agent.Stop()
	waitShare(t, near, calls, 0.28, 0.38)
}

func TestCallsLeaveAnOverloadedZoneAfterTheAgentCrashed(t *testing.T) {
	n, near, calls := preferZone(t)
	n.Agent.Kill()
	var expired atomic.Int64
	near.fault.Store(overloaded(&expired))
	waitShare(t, near, calls, 0.2, 0.6)
	waitRatio(t, &expired, calls, 0, 0)
}
