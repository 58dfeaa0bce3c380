//go:build integration

package scale_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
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

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

func milliseconds(d time.Duration) float64 { return 1000 * d.Seconds() }

// canaryRules send the calls with a header to one Service, and all others to another.
func canaryRules(canary, stable *fakecluster.Service) []object {
	return []object{
		{"matches": []object{{"headers": []object{{"name": "x-canary", "value": "true"}}}}, "backendRefs": []object{canary.Ref()}},
		{"backendRefs": []object{stable.Ref()}},
	}
}

// The control has the same Services, and one unrelated route.
func TestRoutesCost(t *testing.T) {
	services := sized(2000, manyRoutes)
	withControl(t, "routes", services, 1, func(t *testing.T, routes int) float64 {
		n, suffix := newNode(t), map[bool]string{true: "/control"}[routes == 1]
		n.serve("")
		var unrelated *fakecluster.Service
		for i := range services {
			unrelated = n.cluster.AddService(fmt.Sprint("team-", i%50), fmt.Sprint("app-", i), sized(3, 1))
			if i >= services-routes {
				unrelated.Route(canaryRules(unrelated, unrelated)...)
			}
		}
		cart, next := n.cluster.AddService("shop", "cart", 1), n.cluster.AddService("shop", "next", 1)
		cart.Route(canaryRules(next, cart)...)
		n.start()
		c := n.addWeb()
		for i := range sized(9, 1) {
			n.addCaller(t, fakecluster.Pod{Namespace: fmt.Sprint("caller-", i)})
		}
		conn := c.dial(cart)
		mustCall(t, conn, 1)
		const updates = `fingerpost_ads_responses_total{type="eds"`
		before, _ := n.sum(updates)
		cost := n.podCost(unrelated)
		if after, _ := n.sum(updates); routes > 1 && after != before {
			t.Errorf("sidecars got %v endpoint updates for a route that they do not use", after-before)
		}

		pid, changes := n.agent.Process.Process.Pid, sized(60, 2)
		used, delays := rig.CPUTime(t, pid), []float64{}
		for i := range changes {
			to := []*fakecluster.Service{next, cart}[i%2]
			began := time.Now()
			cart.Route(canaryRules(next, to)...)
			for mustCall(t, conn, 1)[to.Pods[0].IP] == 0 && time.Since(began) < testbed.Timeout {
			}
			delays = append(delays, milliseconds(time.Since(began)))
			time.Sleep(100 * time.Millisecond)
			rules := canaryRules(unrelated, unrelated)
			unrelated.Route(rules[i%2:]...)
			time.Sleep(100 * time.Millisecond)
		}
		record(t, "route-change"+suffix, milliseconds(rig.CPUTime(t, pid)-used)/float64(2*changes))
		record(t, "route-delay"+suffix, median(delays))
		record(t, "route-memory"+suffix, mebibytes(t, c.Envoy.Pid()))
		record(t, "route-clusters"+suffix, countClusters(t, c.Envoy))
		return cost
	})
}

// Routed and unrouted Services alternate, beside many unrelated routes.
func TestFirstCallCost(t *testing.T) {
	n := newNode(t)
	n.serve("")
	n.addUnrelated(sized(2000, manyRoutes), 1, sized(2000, manyRoutes))
	var all []*fakecluster.Service
	for i := range sized(30, 2) {
		s := n.cluster.AddService("other", fmt.Sprint("cart-", i), 1)
		if i%2 == 1 {
			s.Route(canaryRules(s, s)...)
		}
		all = append(all, s)
	}
	n.start("--preload-no-routes")
	c := n.addWeb()
	settle(t, n.agent.Process.Process.Pid)
	var times [2][]float64
	for i, s := range all {
		conn := c.dial(s)
		time.Sleep(sized(200*time.Millisecond, 0))
		began := time.Now()
		mustCall(t, conn, 1)
		times[i%2] = append(times[i%2], milliseconds(time.Since(began)))
	}
	record(t, "first-routed-call/control", median(times[0]))
	record(t, "first-routed-call", median(times[1]))
}

// One sidecar calls half of the routed Services in turn, and then the others together. The control is the first call to the tenth.
func TestManyRoutedServicesCost(t *testing.T) {
	const samples = 9 // around each position
	n := newNode(t)
	n.serve("")
	var all []*fakecluster.Service
	for i := range sized(2000, 40) {
		s := n.cluster.AddService("other", fmt.Sprint("cart-", i), 1)
		all = append(all, s.Route(canaryRules(s, s)...))
	}
	n.start()
	c := n.addWeb()
	settle(t, n.agent.Process.Process.Pid)
	connected := n.agent.Proxies()[0].Connected
	inTurn := len(all)/2 + samples/2
	var times []float64
	for _, s := range all[:inTurn] {
		conn := c.dial(s)
		began := time.Now()
		mustCall(t, conn, 1)
		times = append(times, milliseconds(time.Since(began)))
		must(t, conn.Close())
	}
	around := func(position int) float64 { return median(slices.Clone(times[position-1-samples/2:][:samples])) }
	record(t, "later-routed-call/control", around(10))
	record(t, "later-routed-call", around(len(all)/2))
	var calls errgroup.Group
	calls.SetLimit(200)
	for _, s := range all[inTurn:] {
		calls.Go(callsOn(c.dial(s)))
	}
	must(t, calls.Wait())
	time.Sleep(3 * time.Second) // the agent checks its limits every second
	if now := n.agent.Proxies(); len(now) != 1 || !now[0].Connected.Equal(connected) {
		t.Errorf("the sidecar has lost its stream of %v", connected)
	}
}

// The control has a tenth of the pods.
func TestLargeServiceStartupCost(t *testing.T) {
	pods := sized(15000, 200)
	withControl(t, "large-service-startup", pods, pods/10, func(t *testing.T, pods int) float64 {
		n := newNode(t)
		n.cluster.AddService("shop", "cart", pods)
		n.start()
		return milliseconds(rig.CPUTime(t, n.agent.Process.Process.Pid))
	})
}

// Each pod has its own server, which stops as soon as the pod terminates. The control is the latest release.
func TestRolloutCost(t *testing.T) {
	const perSecond = 2
	pods, replaced := sized(1000, 200), sized(60, 4)
	withControl(t, "rollout", testbed.Program, harness.Release(t, tools.LatestRelease), func(t *testing.T, program string) float64 {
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
