//go:build integration

package scale_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/fakecluster"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// podCost returns the agent's CPU time per replaced pod, in milliseconds. It includes the agent's periodic work.
func (n *node) podCost(s *fakecluster.Service) float64 {
	pid, pods := n.agent.Process.Process.Pid, sized(60, 1)
	time.Sleep(sized(max(12*time.Second, 33*time.Second-time.Since(n.started)), 0)) // for expiry, and the first checkpoint
	settle(n.T, pid)
	before := rig.CPUTime(n.T, pid)
	for range pods {
		s.Replace(0, 150*time.Millisecond)
	}
	return 1000 * (rig.CPUTime(n.T, pid) - before).Seconds() / float64(pods)
}

// startWithCaller starts the agent, and a sidecar that has called a routed Service.
func (n *node) startWithCaller() *fakecluster.Service {
	n.serve("")
	cart := n.cluster.AddService("shop", "cart", 2).Route()
	n.start()
	mustCall(n.T, n.addWeb().dial(cart), 1)
	return cart
}

func TestClusterSizeCost(t *testing.T) {
	for name, tls := range map[string]string{"pods": "", "pods-with-mtls": mtls.Permissive} {
		t.Run(name, func(t *testing.T) {
			withControl(t, name, sized(50000, 200), 100, func(t *testing.T, pods int) float64 {
				n := newNode(t)
				n.cluster.AddPod(fakecluster.Pod{Namespace: "shop", Kind: "Job", Owner: "local", Node: "n1", TLS: tls})
				s := n.addUnrelated(pods/20, 20, 0)
				n.startWithCaller()
				rig.Until(t, testbed.Timeout, "pods have numbers only on a node with mTLS", func() bool {
					numbered, _ := n.sum("fingerpost_redirect_destinations")
					return (numbered > float64(pods)) == (tls != "")
				})
				return n.podCost(s)
			})
		})
	}
}

func TestRoutesCost(t *testing.T) {
	services := sized(500, manyRoutes)
	withControl(t, "routes", services, 1, func(t *testing.T, routes int) float64 {
		n, suffix := newNode(t), map[bool]string{true: "/control"}[routes == 1]
		s := n.addUnrelated(services, sized(10, 1), routes)
		n.start()
		c := n.addWeb()
		for i := range sized(9, 1) {
			n.addCaller(t, fakecluster.Pod{Namespace: fmt.Sprint("team-", i)})
		}
		const updates = `fingerpost_ads_responses_total{type="eds"`
		before, _ := n.sum(updates)
		cost := n.podCost(s)
		if after, _ := n.sum(updates); routes > 1 && after != before {
			t.Errorf("sidecars got %v endpoint updates for a route that they do not use", after-before)
		}
		record(t, "route-memory"+suffix, mebibytes(t, c.Envoy.Pid()))
		record(t, "route-clusters"+suffix, countClusters(t, c.Envoy))
		pid := n.agent.Process.Process.Pid
		used := rig.CPUTime(t, pid)
		s.Unroute()
		settle(t, pid)
		record(t, "route-change"+suffix, 1000*(rig.CPUTime(t, pid)-used).Seconds())
		return cost
	})
}

// Each pod has its own server, which stops as soon as the pod terminates.
func TestRolloutCost(t *testing.T) {
	const perSecond = 2
	pods, replaced := sized(1000, 200), sized(60, 4)
	withControl(t, "rollout", testbed.Program, harness.Release(t, tools.FourthRelease), func(t *testing.T, program string) float64 {
		n, servers := newNode(t), map[string]*grpc.Server{}
		for i := 1; i <= pods+1+replaced; i++ {
			servers[fakecluster.Address(64, i)] = n.serve(fakecluster.Address(64, i))
		}
		s := n.cluster.AddService("shop", "cart", pods)
		s.OnTerminate = func(p *fakecluster.Pod) { servers[p.IP].GracefulStop() }
		n.program = program
		n.start()
		c := n.addWeb()
		conn := c.dial(s)
		mustCall(t, conn, 2*pods)
		before := stat(t, c.Envoy, receivedBytes)
		var calling sync.WaitGroup
		calling.Go(func() { load(t, 200, time.Duration(replaced)*time.Second/perSecond, callsOn(conn)) })
		s.Revision++
		for i := range replaced {
			s.Replace(i, time.Second/perSecond/3)
		}
		calling.Wait()
		size := (stat(t, c.Envoy, receivedBytes) - before) / float64(replaced) * float64(pods) / 1e6
		rig.Until(t, testbed.Timeout, "the last pod gets calls", func() bool { return mustCall(t, conn, pods)[s.Pods[replaced-1].IP] > 0 })
		return size
	})
}
