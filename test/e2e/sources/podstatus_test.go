//go:build integration

package sources_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Each row changes the second of two pods, and names the endpoints after that: "first" and
// "second" are the addresses of the pods, and "third" is a new address of the second pod.
func TestEndpointsFollowPodStatus(t *testing.T) {
	testbed.RequireOwnNetwork(t)
	for _, row := range []struct {
		name   string
		change func(c *testbed.Cluster, p *corev1.Pod)
		want   []string
	}{
		{"has succeeded but is still Ready", func(c *testbed.Cluster, p *corev1.Pod) {
			c.SetStatus(c.T, p.Namespace, p.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
		}, []string{"first"}},
		// https://github.com/istio/istio/pull/55171
		{"is evicted and loses its address in the same update", func(c *testbed.Cluster, p *corev1.Pod) {
			c.SetStatus(c.T, p.Namespace, p.Name, func(s *corev1.PodStatus) {
				s.Phase, s.PodIP, s.PodIPs = corev1.PodFailed, "", nil
			})
		}, []string{"first"}},
		// https://github.com/istio/istio/issues/20676
		{"gets another address", func(c *testbed.Cluster, p *corev1.Pod) { c.SetReady(c.T, p, true, "192.0.2.3") }, []string{"first", "third"}},
		{"has the same address as a new pod before it is deleted", func(c *testbed.Cluster, p *corev1.Pod) {
			q := testbed.NewPod("cart-1-c", "", int(p.Spec.Containers[0].Ports[0].ContainerPort))
			c.Create(q, p.Status.PodIP)
			c.Terminate(c.T, p)
			c.Remove(c.T, p)
		}, []string{"first", "second"}},
		{"is on a node that does not report", func(c *testbed.Cluster, p *corev1.Pod) {
			c.SetStatus(c.T, p.Namespace, p.Name, func(s *corev1.PodStatus) { s.Phase = "Unknown" })
		}, []string{"first", "second"}},
		{"is deleted without a grace period", func(c *testbed.Cluster, p *corev1.Pod) { c.Remove(c.T, p) }, []string{"first"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := testbed.NewCluster(t)
			first, server := c.Serve("cart-1-a", []string{"shop.v1.Cart"})
			s := testbed.NewNode(t)
			s.StartAgent(t, c.SourceArgs()...).WaitReady()
			e := s.StartSidecar(t, "delta", c.NS+"/web")
			at := map[string]string{"first": first.Status.PodIP, "second": "192.0.2.2", "third": "192.0.2.3"}
			hosts := func(names ...string) map[string]string {
				all := map[string]string{}
				for _, n := range names {
					all[fmt.Sprintf("%s:%d", at[n], server.Port())] = "HEALTHY"
				}
				return all
			}
			e.WaitEndpoints(c.NS+"/shop.v1.Cart", hosts("first"))
			p := c.Create(testbed.NewPod("cart-1-b", "", server.Port()), at["second"])
			e.WaitEndpoints(c.NS+"/shop.v1.Cart", hosts("first", "second"))
			row.change(c, p)
			e.WaitEndpoints(c.NS+"/shop.v1.Cart", hosts(row.want...))
		})
	}
}
