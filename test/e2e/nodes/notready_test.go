//go:build integration

package nodes_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// kubernetes#127065: the control plane loses contact with its nodes, marks all of them NotReady and removes every
// endpoint, although all nodes are healthy. This also affects the agents' pods.
func TestEndpointsOfNotReadyNodesStayWhileTheNodesAnswer(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	for i := 1; i <= 3; i++ {
		p := testbed.NewPod(fmt.Sprint("cart-1-", i), fmt.Sprint("10.78.0.", i), 50051)
		p.Spec.NodeName = fmt.Sprint("n", i)
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.Cart"}
		c.pods.Add(p)
	}
	for _, p := range c.pods.Pods {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.ContainersReady, Status: corev1.ConditionTrue})
	}
	c.pods.Write()
	served := func(want string, except ...string) {
		t.Helper()
		c.eachAgent(func(a *testbed.Agent) error {
			if got := a.Provider("shop.Cart"); got != want {
				return fmt.Errorf("shop.Cart is provided by %s, want %s", got, want)
			}
			return nil
		}, except...)
	}
	c.wait("on")
	served("cart-1-1 cart-1-2 cart-1-3, 0 conflicting")

	for _, p := range c.pods.Pods {
		podtest.MarkNodeNotReady(p)
	}
	c.pods.Write()
	c.eachAgent(func(a *testbed.Agent) error {
		for _, s := range a.Services() {
			for _, e := range s.Endpoints {
				if !e.NodeNotReady {
					return fmt.Errorf("endpoint %+v is not one of a NotReady node", e)
				}
			}
		}
		return nil
	})
	served("cart-1-1 cart-1-2 cart-1-3, 0 conflicting")
	c.wait("on")

	// What Kubernetes and the agents say about n2 is the same.
	c.unplug("n2")
	served("cart-1-1 cart-1-3, 0 conflicting", "n2")
	c.plug("n2")
	served("cart-1-1 cart-1-2 cart-1-3, 0 conflicting")
}

// eachAgent waits until f returns nil for all agents, apart from those in except.
func (c *hosts) eachAgent(f func(*testbed.Agent) error, except ...string) {
	c.t.Helper()
	rig.Eventually(c.t, testbed.Timeout, func() error {
		for name, h := range c.byName {
			if slices.Contains(except, name) {
				continue
			}
			if err := f(h.agent); err != nil {
				return fmt.Errorf("the agent of %s: %w", name, err)
			}
		}
		return nil
	})
}
